"""Limits how fast somebody can guess passwords. Pure: the caller gives the time."""

import ipaddress

from wormfs.core.errors import TooManyAttemptsError
from wormfs.core.lru import LruDict

PAUSE_S = 300.0
"""The limits are for this time. It begins with the first failed attempt."""
LIMIT_OF_BOTH = 5
"""Attempts for one name from one address."""
LIMIT_OF_ADDRESS = 20
LIMIT_OF_NAME = 100
"""High, because unauthenticated clients can use it up: the person whose name it is cannot log in then."""
_COUNTED_MAX = 10_000

_Key = tuple[str, str]


class Attempts:
    """Counts failed logins for each name, each address, and both together."""

    def __init__(self) -> None:
        self._counts = LruDict[_Key, tuple[float, int]](_COUNTED_MAX)  # when it began, how many

    def begin(self, name: str, host: str, now_s: float) -> None:
        """Count an attempt as failed. Raises TooManyAttemptsError if it is one too many.

        Call it before the password is checked: nobody gets more attempts by making many at the same time.
        """
        keys = _keys(name, host)
        for key, limit in keys.items():
            began_s, count = self._counts.get(key, (now_s, 0))
            left_s = began_s + PAUSE_S - now_s
            if left_s <= 0:
                del self._counts[key]
            elif count >= limit:
                raise TooManyAttemptsError(f"too many failed logins: try again in {round(left_s)} s")
        for key in keys:
            began_s, count = self._counts.get(key, (now_s, 0))
            self._counts.put(key, (began_s, count + 1))

    def succeeded(self, name: str, host: str) -> None:
        """The attempt had the right password. Earlier ones for this name and host do not count any more."""
        both, *others = _keys(name, host)
        self._counts.pop(both, None)
        for key in others:
            if key in self._counts:
                began_s, count = self._counts[key]
                self._counts[key] = began_s, max(0, count - 1)


def _keys(name: str, host: str) -> dict[_Key, int]:
    """What an attempt counts for, with the limits."""
    network = network_of(host)
    return {(name, network): LIMIT_OF_BOTH, ("", network): LIMIT_OF_ADDRESS, (name, ""): LIMIT_OF_NAME}


def network_of(host: str) -> str:
    """An address; of IPv6 the network, because one machine has all addresses of it."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host or "nowhere"
    if isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped is None:
        return str(ipaddress.ip_network((address, 64), strict=False))
    return str(getattr(address, "ipv4_mapped", None) or address)
