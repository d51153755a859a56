"""What a relay allows. Pure: time is an input."""

from collections.abc import Collection
from typing import NamedTuple

REQUESTS_PER_S = 50.0
REQUESTS_AT_ONCE = 200
"""One identity may ask for so many links at once, and then for REQUESTS_PER_S."""
DIAL_BACKS_PER_S = 0.2
DIAL_BACKS_AT_ONCE = 5
LINKS_OF_PAIR_MAX = 32
"""Between one client and one hosted node. Each program of the client's machine needs one."""


class LinkEnds(NamedTuple):
    """Who is at the ends of a link."""

    caller: str
    node: str
    trusted: bool
    """Whether the caller is a trusted node."""


def why_no_link(wanted: LinkEnds, links: Collection[LinkEnds], links_max: int) -> str:
    """Why a relay with these links refuses one more; empty: it does not.

    One client gets a quarter of all links, and all clients together three quarters. So proofs and repair go
    on during a flood.
    """
    if len(links) >= links_max:
        return f"this relay carries {len(links)} links, and takes no more: see hosting.relay_links"
    if wanted.trusted:
        return ""
    of_clients = [link for link in links if not link.trusted]
    its = [link for link in of_clients if link.caller == wanted.caller]
    if 4 * len(of_clients) >= 3 * links_max:
        return "this relay takes no more links of clients: see hosting.relay_links"
    if 4 * len(its) >= links_max or its.count(wanted) >= LINKS_OF_PAIR_MAX:
        return f"{wanted.caller} has too many links through this relay: close some"
    return ""


class Allowance:
    """How often each identity may ask: a token bucket, kept as the time when it is full again."""

    def __init__(self, per_s: float, at_once: int) -> None:
        self._cost_s = 1 / per_s
        self._depth_s = at_once / per_s
        self._full_s: dict[str, float] = {}

    def take(self, identity: str, now_s: float) -> bool:
        """Count one request. False: it is one too many, and does not count."""
        full_s = max(self._full_s.get(identity, now_s), now_s)
        if full_s - now_s > self._depth_s - self._cost_s / 2:
            return False
        self._full_s[identity] = full_s + self._cost_s
        return True
