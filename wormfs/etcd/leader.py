"""Keeps etcd's leader off sick members and off the master's server (docs/design/many-servers.md, "Failover").

If leader and master died together, the two waits would add up: etcd first elects a leader, and that one
then gives the dead master's lease its whole time again, plus an election timeout.
"""

import logging
from collections.abc import Callable, Collection, Sequence

from wormfs.etcd.client import EtcdClient
from wormfs.etcd.types import EtcdStatus
from wormfs.system.worker import NodeWorker

LOOK_S = 5.0
_OTHERS_MIN = 2
"""With fewer other members, etcd would not outlive this server anyway."""
log = logging.getLogger(__name__)


def successor(statuses: Sequence[EtcdStatus], own: str) -> EtcdStatus | None:
    """The member that should lead instead of the one at the endpoint `own`. None: leave it as it is."""
    leader = next((each.member_id for each in statuses if each.endpoint == own), 0)
    voters = [each for each in statuses if leader and each.leader == leader and not each.is_learner]
    others = [each for each in voters if each.endpoint != own and not each.alarms]
    return max(others, key=lambda each: each.revision) if len(others) >= _OTHERS_MIN else None


def relief(
    statuses: Sequence[EtcdStatus], sick: Collection[str], own: str, *, prefers_own: bool
) -> tuple[str, EtcdStatus] | None:
    """The endpoint of a sick leader, and the sound member that should lead. None: leave it as it is."""
    sound = [each for each in statuses if each.leader and each.endpoint not in sick and not each.is_learner]
    leaders = {each.leader for each in sound} - {each.member_id for each in sound}
    for leader in sorted(statuses, key=lambda each: bool(each.problem)):  # a silent one is only a guess
        if leader.endpoint in sick and leaders and (leader.problem or leader.member_id in leaders):
            return leader.endpoint, max(sound, key=lambda each: (each.endpoint == own) == prefers_own)
    return None


async def keep_leader_away(client: EtcdClient, own: str, sick: Callable[[], Collection[str]] = tuple) -> None:
    """Have the member at the endpoint `own` hand over whenever it leads, until cancelled."""

    async def look() -> None:
        if (
            chosen := successor([each for each in await client.status() if each.endpoint not in sick()], own)
        ) is not None:
            await client.move_leader(own, chosen.member_id)
            log.info("etcd's leader is %s now, away from the master's server", chosen.endpoint)
            await client.status()  # appends go straight to the leader that this finds

    failing = "etcd's leader stays on the master's server"
    await NodeWorker("etcd-leader", "moves etcd's leader", log, failing=failing).run(look, LOOK_S)
