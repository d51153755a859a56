"""Mirrors in words, for `wormfs mirror` and `wormfs status`."""

from collections.abc import Sequence

from wormfs.cli.output import table, time_text
from wormfs.core.wording import counted, escaped, human_bytes, human_time
from wormfs.rpc.v1 import mirrors_pb2 as pb

_NAMED_MAX = 3


def lag_text(mirror: pb.MirrorStatus) -> str:
    """Such as `4 s`."""
    return human_time(mirror.lag_s, round) if mirror.HasField("lag_s") else "-"


def _state(mirror: pb.MirrorStatus) -> str:
    if mirror.changes:
        return f"{mirror.state}, {mirror.changes_done:,} of {counted(mirror.changes, 'change')}"
    return mirror.state


def _peer_row(peer: pb.PeerStatus) -> list[str]:
    way = (
        f"listens on {peer.listen.removeprefix(':')}"
        if peer.listen
        else f"connects to {', '.join(peer.addresses)}"
    )
    state = "connected" if peer.is_connected else peer.problem or "not connected"
    if peer.until_ns:
        state = f"the token is not used yet, and ends at {time_text(peer.until_ns)}"
    return [
        peer.id,
        escaped(peer.name) or "-",
        escaped(way),
        escaped(state)
        + "; gets all shares" * peer.all_shares
        + f" but {peer.left_out}" * bool(peer.left_out),
    ]


def removed_text(mirror: pb.MirrorStatus) -> str:
    """What a removed mirror keeps, and how to end that."""
    kept, most = human_bytes(mirror.kept_bytes), human_bytes(mirror.limits.keep_bytes)
    return (
        f"{mirror.share}: its removed mirror keeps {kept} of old data, and at most {most}, so that it can go "
        f"on; `wormfs mirror remove {mirror.share} --discard` ends that"
    )


def mirrors_text(reply: pb.ListMirrorsReply) -> str:
    """Both tables, and the problems."""
    rows = [
        [
            each.share,
            each.role,
            escaped(each.peer),
            lag_text(each),
            human_bytes(each.link_bytes),
            _state(each),
        ]
        for each in reply.mirrors
    ]
    empty = "there are no mirrors: `wormfs mirror token` at the second site begins one"
    lines = [
        table(["SHARE", "ROLE", "PEER", "LAG", "MOVED", "STATE"], rows, right=frozenset({3, 4}))
        if rows
        else empty
    ]
    for each in reply.mirrors:
        remarks = each.problem, each.warning, each.cancelled
        lines += [f"{each.share}: {escaped(text)}" for text in remarks if text]
        if each.kept_bytes and each.problem:
            kept, most = human_bytes(each.kept_bytes), human_bytes(each.limits.keep_bytes)
            lines.append(f"{each.share}: keeps {kept} of old data; the limit for an absent target is {most}")
    lines += map(removed_text, reply.removed)
    if reply.peers:
        lines += ["", table(["ID", "PEER", "THIS SITE", "STATE"], list(map(_peer_row, reply.peers)))]
    return "\n".join(lines)


def summary_text(mirrors: Sequence[pb.MirrorStatus]) -> str:
    """The mirrors with the most lag."""
    ordered = sorted(mirrors, key=lambda each: (each.HasField("lag_s"), -each.lag_s))
    parts = []
    for each in ordered[:_NAMED_MAX]:
        way = "from" if each.role in ("target", "promoting") else "to"
        state = f"lag {lag_text(each)}" if each.HasField("lag_s") and each.state != "ended" else each.state
        parts.append(f"{each.share} {way} {escaped(each.peer)}, {state}")
    more = len(ordered) - len(parts)
    return "; ".join(parts) + (f"; {more:,} more" if more else "")
