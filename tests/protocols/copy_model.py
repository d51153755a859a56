"""What the manual promises about the copies of a bucket: its mirror, and its clones.

The model knows no bucket names, so a copy must decide as its original under any name. Verdicts are those of
model.py.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import NamedTuple

from tests.protocols.model import Data

KEYS = ("open/a", "secret/a", "secret/b", "work/a")
FOLDERS = ("open/", "secret/", "work/", "")


class Statement(NamedTuple):
    """About reading the objects in a folder, or with `is_negated` all others."""

    effect: str
    folder: str
    is_negated: bool = False
    bucket: str = "{}"
    """The pattern for the bucket. `{}` stands for its name where the policy is written."""

    def __repr__(self):
        return f"{self.effect}{' all but' * self.is_negated} {self.bucket.format('NAME')}/{self.folder}*"

    def as_json(self, name):
        resource = f"arn:aws:s3:::{self.bucket.format(name)}/{self.folder}*"
        return {
            "Effect": self.effect,
            "Action": "s3:GetObject",
            f"{'Not' * self.is_negated}Resource": resource,
        }


def effects(policy, key):
    return {each.effect for each in policy if key.startswith(each.folder) != each.is_negated}


class Instant(NamedTuple):
    """A bucket at one moment."""

    objects: Mapping[str, Data] = MappingProxyType({})
    public: frozenset[str] = frozenset()
    """The objects with the ACL public-read."""
    policy: tuple[Statement, ...] = ()
    top_mode: int = 0o755

    def read(self, key, caller):
        """What a GET returns; None if it is refused. `caller`: a Credential, or None for an anonymous one."""
        found = effects(self.policy, key)
        if caller is None:
            is_allowed = "Allow" in found or key in self.public
        else:
            is_allowed = not caller.policy or effects(caller.policy, key) == {"Allow"}
        return self.objects.get(key) if is_allowed and "Deny" not in found else None

    def read_by_mount(self, key):
        """As a user who owns nothing. Policies do not apply to mounts."""
        return self.objects.get(key) if self.top_mode & 1 else None


@dataclass(eq=False)
class Credential:
    """An S3 key of a user who has a grant, or of an admin."""

    name: str
    secret: tuple[str, str]
    policy: tuple[Statement, ...]
    works: dict[str, bool | None]
    """By the name of the site."""
    is_revoked: bool = False
    """At either site. It must never work again where that is known."""

    @property
    def user(self):
        return self.name.partition("/")[0]


@dataclass(eq=False)
class Copy:
    """The bucket at one site, or a clone."""

    site: str
    name: str
    instant: Instant | None = None
    """None: a target before the end of its first copy."""

    def __post_init__(self):
        self.directory = self.name


@dataclass
class Mirrored:
    """A bucket with all its copies."""

    source: Copy
    other: Copy
    state: str = "alone"
    """Then "following", "interrupted" in a transfer, or "split" after a promotion."""
    clones: list[Copy] = field(default_factory=list)
    credentials: list[Credential] = field(default_factory=list)
    exposed: set[Data] = field(default_factory=set)
    """The contents that all users of a mount could ever read at a source."""

    withholds: bool = False
    """The source was promoted, and has not been switched since."""

    def change(self, **changes):
        instant = self.source.instant = self.source.instant._replace(**changes)
        self.exposed.update(map(instant.read_by_mount, instant.objects))

    def revoke(self, site, credentials):
        for each in credentials:
            each.works[site], each.is_revoked = False, True

    def exchange_users(self):
        """As each round does before its transfer. What only the site that gave way had made is left open."""
        source, other = self.source.site, self.other.site
        for each in self.credentials:
            if each.is_revoked:
                each.works = dict.fromkeys(each.works, False)
            elif each.works[source]:
                each.works[other] = each.works[other] if self.withholds else True
            else:
                each.works = dict.fromkeys(each.works)

    def arrive(self):
        """A transfer ends."""
        self.exchange_users()
        self.other.instant, self.state = self.source.instant, "following"

    def change_roles(self):
        self.source, self.other = self.other, self.source
