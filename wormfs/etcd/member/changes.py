"""Lists, removes, adds and promotes the members of a cluster's etcd.

Remove a lost member before you add another one: etcd adds none while a member is silent. The new member is a
learner, which has no vote, so that a mistake in its address cannot cost the quorum. Its node promotes it when
it has caught up with the others.
"""

import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

import trio

from wormfs.core.errors import (
    ConfigError,
    ExistsError,
    NotFoundError,
    NotPermittedError,
    UnavailableError,
    WormError,
)
from wormfs.core.values.addresses import ETCD_PORT, complete_address
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.member import command as etcd_command
from wormfs.etcd.tls import TlsFiles, files_of
from wormfs.etcd.types import EtcdMember, EtcdOptions, EtcdStatus
from wormfs.settings.node import MetadataConfig, peer_address

CHANGE_S = 15.0
"""etcd changes nothing until its members were connected to each other for 5 s."""
ELECTION_S = 5.0
"""An election takes less. Until the members have a leader, all of them look unhealthy."""
_LOOK_PAUSE_S = 0.25
_PROMOTE_PAUSE_S = 0.5
log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class MemberState:
    """A member as the cluster knows it, and as it is: `problem` is empty for a healthy one."""

    member: EtcdMember
    status: EtcdStatus
    problem: str

    @property
    def name(self) -> str:
        """The member's name; if it never ran, its address for peers."""
        return self.member.name or _address(self.member.peer_urls[0])

    @property
    def address(self) -> str:
        """The member's address for clients; its address for peers if it never ran."""
        return _address((*self.member.client_urls, *self.member.peer_urls)[0])

    @property
    def endpoint(self) -> str:
        """A managed member's address for clients, as it follows from where the others dial it."""
        host, _, port = _address(self.member.peer_urls[0]).rpartition(":")
        return f"{host}:{int(port) - 1}"

    @property
    def leads(self) -> bool:
        """True if the member says that it is the leader."""
        return not self.problem and self.status.leader == self.member.id

    @property
    def votes(self) -> bool:
        """Whether it counts for the quorum."""
        return not self.member.is_learner

    def known_as(self, name: str) -> bool:
        """Whether `name` is its name, its id in hexadecimal, or one of its addresses or hosts."""
        addresses = [_address(url) for url in (*self.member.client_urls, *self.member.peer_urls)]
        with suppress(ValueError):
            if complete_address(name, ETCD_PORT) in addresses:
                return True
        return name in (self.name, f"{self.member.id:x}", *addresses)


def options_of(metadata: MetadataConfig, *, endpoints: Sequence[str] = ()) -> EtcdOptions:
    """How to reach etcd, at `endpoints` or those of the configuration. Raises ConfigError."""
    return EtcdOptions(
        endpoints=tuple(endpoints) or metadata.endpoints,
        tls=files_of(metadata),
        user=metadata.user,
        password=metadata.password(),
    )


def healthy_voters(states: Sequence[MemberState]) -> tuple[int, int]:
    """How many members with a vote are healthy, and how many there are."""
    voters = [state for state in states if state.votes]
    return sum(not state.problem for state in voters), len(voters)


def quorum(voters: int) -> int:
    """How many of `voters` members must be healthy, so that etcd accepts changes."""
    return voters // 2 + 1


async def member_states(metadata: MetadataConfig) -> list[MemberState]:
    """All members, by name. Needs one that answers, no quorum. Raises UnavailableError, NotPermittedError."""
    options = options_of(metadata)
    async with EtcdClient(options) as client:
        try:
            members = await client.members()
        except UnavailableError as error:
            raise UnavailableError(await client.explained(error)) from None
        # A member may report an address that works only on its own server, such as `localhost`.
        addresses = [*options.endpoints, *(_address(url) for member in members for url in member.client_urls)]
        client.use_endpoints(tuple(dict.fromkeys(addresses)))
        statuses = {status.endpoint: status for status in await client.status()}
    return sorted((_state_of(member, statuses) for member in members), key=lambda state: state.name)


def is_plain(state: MemberState) -> bool:
    """Whether the other members reach this one without TLS."""
    return any(url.startswith("http://") for url in state.member.peer_urls)


async def _states_once(
    metadata: MetadataConfig, good: Callable[[Sequence[MemberState]], bool]
) -> list[MemberState]:
    """Like member_states, but wait until `good` accepts them, for as long as an election may take."""
    until_s = trio.current_time() + ELECTION_S
    while True:
        states = await member_states(metadata)
        if good(states) or trio.current_time() > until_s:
            return states
        await trio.sleep(_LOOK_PAUSE_S)


def _state_of(member: EtcdMember, statuses: dict[str, EtcdStatus]) -> MemberState:
    if not member.client_urls:
        nothing = EtcdStatus("", problem="it was added, and has not been started yet")
        return MemberState(member, nothing, nothing.problem)
    asked = [each for each in statuses.values() if not each.problem and each.member_id == member.id]
    asked += [statuses[_address(url)] for url in member.client_urls]
    status = next((each for each in asked if not each.problem), asked[0])
    problem = status.problem
    if not problem and status.member_id != member.id:
        problem = "another member answers at its address"
    elif not problem and not status.leader:
        problem = "it knows no leader, too few members are up"
    elif not problem and status.alarms:
        problem = ", ".join(status.alarms)
    return MemberState(member, status, problem)


def removal_problem(states: Sequence[MemberState], leaving: MemberState) -> str:
    """Why this member may not be taken out now; empty when it may."""
    healthy, voters = healthy_voters(states)
    if healthy < quorum(voters):
        return (
            f"only {healthy} of {voters} members are healthy, and etcd changes nothing without "
            f"{quorum(voters)}: bring a member back"
        )
    stay_healthy, staying = healthy_voters([state for state in states if state is not leaving])
    if not staying:
        return "it is the only member: nothing would be left"
    if stay_healthy < quorum(staying):
        return (
            f"of the {staying} others only {stay_healthy} are healthy, and {quorum(staying)} must "
            "be: bring one back, or take out the silent one instead"
        )
    return ""


async def remove_member(metadata: MetadataConfig, name: str) -> MemberState:
    """Remove a member for good, and return it.

    Raises NotFoundError; UnavailableError when there is no quorum, or would be none without the member.
    """

    def found(states: Sequence[MemberState]) -> MemberState | None:
        return next((state for state in states if state.known_as(name)), None)

    def good(states: Sequence[MemberState]) -> bool:
        leaving = found(states)
        return leaving is None or not removal_problem(states, leaving)

    states = await _states_once(metadata, good)
    leaving = found(states)
    if leaving is None:
        known = ", ".join(state.name for state in states)
        raise NotFoundError(f"etcd has no member {name}; it has {known}")
    problem = removal_problem(states, leaving)
    if problem:
        raise UnavailableError(f"member {leaving.name} stays: {problem}")
    others = [_address(url) for each in states if each is not leaving for url in each.member.client_urls]
    async with EtcdClient(options_of(metadata, endpoints=others)) as client:
        await client.remove_member(leaving.member.id, timeout_s=CHANGE_S)
    return leaving


async def add_member(metadata: MetadataConfig) -> bool:
    """Make room for the managed member of this configuration; False when that was done before.

    Raises ConfigError when no managed member is configured, ExistsError for one that is in the cluster,
    UnavailableError while another member is silent or a learner.
    """
    if not metadata.managed:
        raise ConfigError("the configuration has no managed etcd member to be added (metadata.managed)")
    return await add_learner(metadata, metadata.member)


async def add_learner(metadata: MetadataConfig, endpoint: str) -> bool:
    """As add_member, for the member of any server."""
    others = [each for each in metadata.endpoints if each != endpoint]
    if not others:
        raise ConfigError("metadata.endpoints names no other member: there is no cluster to be added to")
    asked = replace_endpoints(metadata, others)
    states = await _states_once(asked, lambda states: not any(state.problem for state in states))
    plain = any(is_plain(state) for state in states)
    url = etcd_command.url(peer_address(endpoint), None if plain else files_of(metadata))
    for state in states:
        if url in state.member.peer_urls:
            if not state.member.name:
                return False
            raise ExistsError(
                f"{endpoint} is a member of the etcd cluster already; if it lost its data, first run "
                f"`wormfs members remove {endpoint}`"
            )
    for state in states:
        if state.problem:
            raise UnavailableError(
                f"etcd takes no member in while one is not well: {state.name} ({state.problem}); start it, "
                f"or run `wormfs members remove {state.name}`"
            )
        if not state.votes:
            raise UnavailableError(f"etcd takes one learner at a time: {state.name} has not caught up yet")
    async with EtcdClient(options_of(asked)) as client:
        await client.add_member((url,), learner=True, timeout_s=CHANGE_S)
    return True


async def correct_address(metadata: MetadataConfig, tls: TlsFiles | None) -> None:
    """Tell the other members how they reach this node's member, when it has migrated to TLS."""
    if tls is None:
        return
    old, url = (etcd_command.url(peer_address(metadata.member), each) for each in (None, tls))
    async with EtcdClient(options_of(metadata)) as client:
        while True:
            try:
                for member in await client.members():
                    if old in member.peer_urls:
                        await client.update_member(member.id, (url,), timeout_s=CHANGE_S)
                        log.info("the other etcd members reach this one at %s now", url)
            except UnavailableError as error:
                log.debug("etcd did not take the member's address yet: %s", error.message)
            except NotPermittedError as error:
                log.warning("etcd's user may not change the member's address to %s: %s", url, error.message)
                return
            else:
                return
            await trio.sleep(_LOOK_PAUSE_S)


async def take_new_address(metadata: MetadataConfig) -> bool:
    """Have the others dial this node's member at its present address. Raises UnavailableError.

    True once all members that answer have theirs: the URL for clients is new at once, and shows the others.
    """
    async with EtcdClient(options_of(metadata, endpoints=[metadata.member])) as client:
        members, own = await client.members(), (await client.status_at(metadata.member)).member_id
        for member in members:
            scheme, _, address = member.peer_urls[0].partition("//")
            if member.id == own and address != peer_address(metadata.member):
                url = f"{scheme}//{peer_address(metadata.member)}"
                await client.update_member(member.id, (url,), timeout_s=CHANGE_S)
                log.info("the other etcd members reach this one at %s now", url)
                return False
    started = [each for each in members if each.client_urls]
    return all(peer_address(_address(each.client_urls[0])) == _address(each.peer_urls[0]) for each in started)


async def promote(metadata: MetadataConfig, *, by_itself: bool = True) -> None:
    """Give this node's member its vote as soon as it has caught up with the others. Returns then.

    Without `by_itself` only wait for that: the master promotes it, which shows that it can reach the member.
    """
    async with (
        EtcdClient(options_of(metadata, endpoints=[metadata.member])) as own,
        EtcdClient(options_of(metadata)) as client,
    ):
        while True:
            status = (await own.status())[0]
            if not status.problem:
                if not status.is_learner:
                    return
                if by_itself and await try_promoting(client, status.member_id):
                    log.info("the etcd member has caught up, and has a vote now")
                    return
            await trio.sleep(_PROMOTE_PAUSE_S)


async def try_promoting(client: EtcdClient, member: int) -> bool:
    """False if the learner has not caught up yet: etcd does not tell that from other errors."""
    try:
        await client.promote_member(member)
    except WormError as error:
        log.debug("the etcd member %x has no vote yet: %s", member, error.message)
        return False
    return True


def replace_endpoints(metadata: MetadataConfig, endpoints: Sequence[str]) -> MetadataConfig:
    """The same settings with other endpoints, and without a managed member."""
    return replace(metadata, endpoints=tuple(endpoints), managed=False, member="", folder=None, binary=None)


def _address(url: str) -> str:
    return url.partition("//")[2]
