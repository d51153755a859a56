"""How an etcd member without data may begin: with all others, behind an existing cluster, or not at all.

What etcd 3.4 does with each --initial-cluster-state:
- `new`, and other members know that this one has run: it refuses to start;
- `new`, and no other member answers: it starts, and may contradict its earlier votes;
- `existing`, under its old identity: it joins, then panics;
- `existing`, after it was added: the others send it the data.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import trio

from wormfs.core.errors import ConfigError, DataLossError, UnavailableError
from wormfs.etcd import queries as etcd_queries
from wormfs.etcd.member import command as etcd_command
from wormfs.etcd.queries import ListedMember
from wormfs.etcd.tls import TlsFiles, files_of
from wormfs.settings.node import MetadataConfig, peer_address

_ANSWER_S = 2.0


@dataclass(frozen=True, slots=True)
class MemberStart:
    """etcd's --initial-cluster-state, and --initial-cluster as (name, peer URL) pairs."""

    state: str
    cluster: tuple[tuple[str, str], ...]


def configured(metadata: MetadataConfig, tls: TlsFiles | None) -> MemberStart:
    """The cluster that every server derives from its configuration; a member with data ignores it."""
    return MemberStart(
        "new",
        tuple((each, etcd_command.url(peer_address(each), tls)) for each in metadata.endpoints),
    )


def alone(metadata: MetadataConfig, tls: TlsFiles | None) -> MemberStart:
    """Begin an etcd cluster with this member only."""
    return MemberStart("new", ((metadata.member, etcd_command.url(peer_address(metadata.member), tls)),))


async def are_plain(metadata: MetadataConfig) -> bool:
    """Whether the other members are there, and have not migrated to TLS yet."""
    tls = files_of(metadata)
    if tls is None or not tls.plain_too:
        return False
    answers = await _ask_others(metadata, None)
    return any(url.startswith("http://") for each in answers for member in each for url in member.peer_urls)


async def without_data(
    metadata: MetadataConfig, tls: TlsFiles | None, data: Path, *, has_run: bool
) -> MemberStart:
    """How the member may begin; `has_run`: this node has been in the cluster before.

    Raises ConfigError when the others' cluster does not know the member, DataLossError when it must not come
    back under its old identity, UnavailableError when only another member could decide this, and none
    answers.
    """
    own = etcd_command.url(peer_address(metadata.member), tls)
    answers = await _ask_others(metadata, tls)
    formed = [each for each in answers if any(member.client_urls for member in each)]
    if not formed:
        if has_run and len(metadata.endpoints) == 1:
            raise DataLossError(
                f"{data} is empty, but this node has been in the cluster before, and its etcd "
                "member is the only one: what it held is lost; bring the folder back"
            )
        if has_run:
            raise UnavailableError(
                f"{data} is empty, but this node has been in the cluster before: its etcd member "
                "does not start until another member answers whether it may. If all members have lost their "
                "data, see `wormfs metadata migrate`; if the nodes have lost theirs too, `wormfs rescue`"
            )
        return configured(metadata, tls)  # all begin now, or no member runs yet
    for answer in formed:
        for member in answer:
            if own in member.peer_urls:
                return _as_listed(metadata, tls, data, member, answer)
    raise ConfigError(
        f"metadata.member {metadata.member} is no member of the etcd cluster that the other endpoints form: "
        "run `wormfs members add --node-config FILE` with this node's configuration, then start it again"
    )


def _as_listed(
    metadata: MetadataConfig,
    tls: TlsFiles | None,
    data: Path,
    own: ListedMember,
    members: Sequence[ListedMember],
) -> MemberStart:
    if own.client_urls:
        raise DataLossError(
            f"{data} is empty, but {metadata.member} has been a member of the etcd cluster: its data is "
            "lost, and it may not come back under its old identity: run `wormfs members remove "
            f"{metadata.member} --node-config FILE` and `wormfs members add --node-config FILE` with this "
            "node's configuration, then start it again"
        )
    if own.name:
        return configured(metadata, tls)  # one of those that began together
    # etcd compares the list with the cluster's, which need not be the configuration's.
    cluster = [
        (metadata.member if each is own else each.name or url.partition("//")[2], url)
        for each in members
        for url in each.peer_urls
    ]
    return MemberStart("existing", tuple(cluster))


async def _ask_others(metadata: MetadataConfig, tls: TlsFiles | None) -> list[list[ListedMember]]:
    answers: list[list[ListedMember]] = []

    async def ask(endpoint: str) -> None:
        answer = await etcd_queries.members(peer_address(endpoint), tls, timeout_s=_ANSWER_S)
        if answer is not None:
            answers.append(answer)

    async with trio.open_nursery() as nursery:
        for endpoint in metadata.endpoints:
            if endpoint != metadata.member:
                nursery.start_soon(ask, endpoint)
    return answers
