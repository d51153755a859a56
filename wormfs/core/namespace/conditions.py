"""Conditions on the entry that a change replaces or removes: If-Match and If-None-Match of RFC 9110.

The master checks a condition in the same step as the change. So of many writers that expect one version,
exactly one succeeds.
"""

import re
from typing import NamedTuple, Protocol

from wormfs.core.errors import ConditionError, InvalidError
from wormfs.core.limits import NUMBER_MAX

VERSIONS_MAX = 16
"""In each list of a condition."""


class Versioned(Protocol):
    """An inode's row or its attributes."""

    @property
    def inode(self) -> int:
        """Its number."""

    @property
    def ctime_ns(self) -> int:
        """Its last change of content, names or attributes."""

    @property
    def size_bytes(self) -> int:
        """Its length."""


class Version(NamedTuple):
    """One state of one inode. Repair, packing and other maintenance leave it as it is."""

    inode: int
    ctime_ns: int
    size_bytes: int


def version_of(found: Versioned) -> Version:
    """The version that an inode has now."""
    return Version(found.inode, found.ctime_ns, found.size_bytes)


def version_text(version: Version) -> str:
    """A version as users see it. With quotes around it, this is the file's ETag."""
    return "-".join(f"{each:x}" for each in version)


def parse_version(text: str) -> Version | None:
    """The reverse of `version_text`; None for any other text."""
    found = re.fullmatch(r"([0-9a-f]{1,16})-(-?[0-9a-f]{1,16})-([0-9a-f]{1,16})", text)
    version = Version(*(int(each, 16) for each in found.groups())) if found else None
    return version if version is not None and max(map(abs, version)) <= NUMBER_MAX else None


class Versions(NamedTuple):
    """The listed versions, or `every` one. An empty list matches nothing."""

    listed: tuple[Version, ...] = ()
    every: bool = False

    def has(self, found: Versioned | None) -> bool:
        """Whether an entry exists, and is of one of these versions."""
        return found is not None and (self.every or version_of(found) in self.listed)


class Condition(NamedTuple):
    """The entry must be among `match`, and not among `none_match`. None asks for nothing."""

    match: Versions | None = None
    none_match: Versions | None = None


def check_condition(condition: Condition, found: Versioned | None) -> None:
    """Check a condition against the inode that has a name; None: the name is free.

    Raises ConditionError, and InvalidError for a list that is too long.
    """
    if any(each is not None and len(each.listed) > VERSIONS_MAX for each in condition):
        raise InvalidError(f"a condition lists at most {VERSIONS_MAX} versions")
    if condition.match is not None and not condition.match.has(found):
        raise ConditionError("the file does not exist" if found is None else "the file has changed")
    if condition.none_match is not None and condition.none_match.has(found):
        raise ConditionError("the file exists" if condition.none_match.every else "the file has not changed")
