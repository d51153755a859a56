"""The settings `oidc:` of nodes."""

import re
from dataclasses import dataclass
from pathlib import Path

import yaml

from wormfs.core.auth.oidc import GroupRule
from wormfs.core.auth.rights import Role
from wormfs.core.errors import ConfigError
from wormfs.settings.kinds import (
    BOOLEAN,
    FULL_TEXT,
    PATH,
    SECRET,
    ValueKind,
    choice,
    duration,
    list_of,
    optional,
)
from wormfs.settings.loader import read_secret, setting

GROUPS_MAX = 1000
_ISSUER = re.compile(r"https://[\w.:\[\]-]+(/[^\s?#]*)?", re.ASCII)
_ROLE = choice(*(role.name.lower() for role in Role))


def _ids(value: object) -> tuple[int, int]:
    found = re.fullmatch(r"([0-9]{1,10}):([0-9]{1,10})", str(value))
    if found is None or max(map(int, found.groups())) >= (1 << 32) - 1:
        raise ValueError
    return int(found[1]), int(found[2])


_IDS = ValueKind('"UID:GID" in quotes', _ids)
_OF_GROUP = {
    "role": ValueKind(_ROLE.expected, lambda value: Role[_ROLE.parse(value).upper()]),
    "shares": list_of(FULL_TEXT),
    "read_only_shares": list_of(FULL_TEXT),
    "managed_shares": list_of(FULL_TEXT),
    "create_buckets": BOOLEAN,
    "owner": _IDS,
    "all_files_as": _IDS,
}


def _rule(group: object, given: object) -> GroupRule:
    if not isinstance(group, str):
        raise TypeError(f"put the group {group} in quotes")
    if not isinstance(given, dict):
        raise TypeError(f"{group}: expected a mapping with some of {', '.join(_OF_GROUP)}")
    values = {}
    for key, value in given.items():
        if key not in _OF_GROUP:
            raise ValueError(f"{group}: unknown key {key}; known keys: {', '.join(_OF_GROUP)}")
        try:
            values[key] = _OF_GROUP[key].parse(value)
        except (ValueError, TypeError) as error:
            raise ValueError(f"{group}.{key}: {_OF_GROUP[key].complaint(value, error)}") from None
    rule = GroupRule(group, **values)
    if rule.all_files_as and (rule.shares or rule.read_only_shares or rule.owner):
        raise ValueError(f"{group}: all_files_as gives all files; for shares alone, use owner")
    for key in ("shares", "managed_shares"):
        if both := set(getattr(rule, key)) & set(rule.read_only_shares):
            raise ValueError(f"{group}: {min(both)} is in both {key} and read_only_shares; leave one out")
    return rule


def _rules(value: object) -> tuple[GroupRule, ...]:
    try:
        groups = yaml.safe_load(value) if isinstance(value, str) else value  # text: of a variable or flag
    except yaml.YAMLError, RecursionError:
        groups = None
    if not isinstance(groups, dict) or len(groups) > GROUPS_MAX:
        raise ValueError
    return tuple(_rule(group, given) for group, given in groups.items())


class _Groups(ValueKind):
    def complaint(self, value: object, error: Exception) -> str:
        """Without the value, which may have many lines."""
        return str(error) or f"expected {self.expected}"


_GROUPS = _Groups(f"a mapping of up to {GROUPS_MAX} groups, such as {{staff: {{role: viewer}}}}", _rules)
_SCOPES = list_of(FULL_TEXT, lambda text: text.replace(",", " ").split())


@dataclass(frozen=True, slots=True)
class OidcConfig:
    """`oidc:`. Its files are read when they are needed: a missing one must not keep a node from starting."""

    issuer: str = setting(optional(FULL_TEXT), default="")
    client_id: str = setting(optional(FULL_TEXT), default="")
    client_secret_file: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009 - it makes a field
    ca_file: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009
    audience: str = setting(optional(FULL_TEXT), default="")
    groups: tuple[GroupRule, ...] = setting(_GROUPS, default=())
    label: str = setting(FULL_TEXT, default="your company account")
    scopes: tuple[str, ...] = setting(_SCOPES, default=("openid", "profile", "groups", "offline_access"))
    prompt: str = setting(optional(choice("consent", "login", "select_account")), default="consent")
    name_claim: str = setting(FULL_TEXT, default="preferred_username")
    groups_claim: tuple[str, ...] = setting(list_of(FULL_TEXT, lambda text: [text]), default=("groups",))
    recheck_s: float = setting(duration(1, 86400), default=300.0)
    suspend_after_s: float = setting(duration(2, 366 * 86400), default=86400.0)
    client_secret: str = setting(SECRET, default="")

    def __post_init__(self) -> None:
        for name in ("client_secret_file", "ca_file"):
            object.__setattr__(self, name, getattr(self, name) or None)
        if self.client_secret and self.client_secret_file:
            raise ConfigError("give client_secret or client_secret_file, not both")
        missing = [name for name in ("issuer", "client_id", "groups") if not getattr(self, name)]
        if len(missing) == 3:
            return
        if missing:
            raise ConfigError(f"{missing[0]} is missing; give issuer, client_id and groups, or none of them")
        if not _ISSUER.fullmatch(self.issuer) or "/.well-known/" in self.issuer:
            raise ConfigError("issuer is a URL such as https://login.example.org, without /.well-known/...")
        if "openid" not in self.scopes:
            raise ConfigError("scopes must include openid")
        if not self.groups_claim:
            raise ConfigError("groups_claim must name a claim")
        if self.suspend_after_s < 2 * self.recheck_s:
            raise ConfigError("suspend_after must be at least twice as long as recheck")

    @property
    def has_secret(self) -> bool:
        """False for a public client."""
        return bool(self.client_secret or self.client_secret_file)

    def read_client_secret(self) -> str:
        """The secret, from the setting or from its file. Raises ConfigError."""
        file = self.client_secret_file
        return read_secret(file, "oidc.client_secret_file") if file else self.client_secret

    def check_files(self) -> None:
        """Raise ConfigError if a file cannot be read. Otherwise that shows only once the node is master."""
        for name in ("client_secret_file", "ca_file"):
            if file := getattr(self, name):
                read_secret(file, f"oidc.{name}")
