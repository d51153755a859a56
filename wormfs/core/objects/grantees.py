"""How bucket policies and ACLs store a user, so that a new user with that name inherits nothing.

They store a *grantee id*. It is the name until a user of that name is removed, and then the name with the
time of the last removal: `anna#18c2f0a1b2c3d4e5`. A removal thus ends all grants to the name without a search
for them, also those in snapshots. Callers give and see names. A Deny keeps the name, and so holds for all.
"""

import json
from collections.abc import Callable, Iterable
from typing import NamedTuple

from wormfs.core.auth.accounts import Login, removal_key
from wormfs.core.objects.policy import USER_ARN_END
from wormfs.core.state import StateView

_MARK = "#"


def id_after(removal: Login) -> str:
    """The grantee id of a name after this `removal_record`."""
    return f"{removal.address}{_MARK}{removal.made_ns:x}"


def grantee_id(view: StateView, name: str) -> str:
    """Of the user with this name; if there is none, of the next one."""
    removal = view.accounts.login(removal_key(name))
    return name if removal is None else id_after(removal)


def name_in(grantee: str) -> str:
    """The user's name in a grantee id."""
    return grantee.partition(_MARK)[0]


class Grantees(NamedTuple):
    """The users at one moment."""

    names: frozenset[str]
    marked: dict[str, str]
    """By name, the ids that differ from it."""

    @classmethod
    def of(cls, names: Iterable[str], marked_ids: Iterable[str]) -> Grantees:
        """`marked_ids`: the `id_after` each removal."""
        return cls(frozenset(names), {name_in(each): each for each in marked_ids})

    def id_of(self, name: str) -> str:
        """As `grantee_id`."""
        return self.marked.get(name, name)

    def is_removed(self, grantee: str) -> bool:
        """Whether a stored id is that of a removed user."""
        return self.id_of(name_in(grantee)) != grantee

    def shown(self, grantee: str) -> str:
        """A stored id as a policy shows it. That of a removed user admits nobody if it is stored again."""
        return name_in(grantee) + (f"{_MARK}removed" if self.is_removed(grantee) else "")


def with_principals(policy: bytes, changed: Callable[[str], str]) -> bytes:
    """A valid policy with other users in its Allow statements; the same bytes if none differs."""

    def principal(text: object) -> object:
        before, end, user = str(text).rpartition(USER_ARN_END)
        return text if changed(user) == user else before + end + changed(user)

    root = json.loads(policy)
    for statement in root["Statement"] if isinstance(root["Statement"], list) else [root["Statement"]]:
        if statement["Effect"] == "Allow" and statement["Principal"] != "*":
            statement["Principal"] = {
                kind: list(map(principal, named)) if isinstance(named, list) else principal(named)
                for kind, named in statement["Principal"].items()
            }
    return policy if root == json.loads(policy) else json.dumps(root, separators=(",", ":")).encode()
