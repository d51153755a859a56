"""A cluster that begins with one or two disks gets its parity chunks when more disks come.

A stripe needs m+1 disks. So `wormfs init` without `--policy` begins with the parity that the disks allow.
"""

import logging
from dataclasses import replace

from wormfs.core.model.jobs import JobKind
from wormfs.core.types import Policy
from wormfs.master.nodes import Nodes
from wormfs.master.service import MasterService
from wormfs.metadata.machine.machine import Machine
from wormfs.node.membership.state import MembershipState
from wormfs.system.worker import Worker
from wormfs.workers.jobs import Jobs

log = logging.getLogger(__name__)


def fitting_policy(wanted: Policy, disk_count: int) -> Policy:
    """The policy with as much of its parity as so many disks allow."""
    return replace(wanted, m=max(0, min(wanted.m, disk_count - 1)))


async def raise_parity(
    machine: Machine, master: MasterService, nodes: Nodes, jobs: Jobs, state: MembershipState
) -> None:
    """Raise the root's parity to that of node.yaml, and convert the files. Returns when that is done."""
    wanted = state.given.policy.policy()

    async def look() -> None:
        if fitting_policy(wanted, len(machine.cluster.disks())).m > machine.cluster.policy.m:
            await master.admit_to_names()  # the policy is a part of each exclusive lease
        now, disks = machine.cluster.policy, [each for each in nodes.views() if each.online]
        is_ours = now == replace(wanted, m=now.m) and now.m <= wanted.m  # else an admin has chosen it
        if is_ours and (fitting := fitting_policy(wanted, len(disks))).m > now.m:
            machine.cluster.set_policy(now := fitting)
            jobs.start(JobKind.CONVERT)  # no await between the two: they are durable together
            nodes.touch()
            log.info("the cluster has %d disks, so its policy is %s now", len(disks), now)
            await machine.log.wait_durable(machine.sequence)
        if not is_ours or now == wanted:
            await state.change(lambda before: replace(before, raises_parity=False))
            worker.stop()

    if state.now.raises_parity:
        worker = Worker("parity", "adds parity when the cluster gets its second and third disk", log)
        nodes.listen(worker.wake)
        await worker.run(look, at_once=True)
