"""New names for shares.

The state refers to a share by its number. Names also stand in the configurations of other machines and
programs, such as fstab, Kubernetes volumes and oidc.groups. For these a share keeps its *former names*, until
another share takes one.
"""

from wormfs.core.auth.identities import check_name
from wormfs.core.errors import ExistsError, InvalidError
from wormfs.core.events import ShareRenamed
from wormfs.core.model.records import Share
from wormfs.core.shares.membership import RETIRED_PREFIX, share_named
from wormfs.core.state import Decision, StateView

FORMER_NAMES_MAX = 16
"""Of one share. It forgets the oldest one first."""


def share_known_as(view: StateView, name: str) -> Share:
    """The share with this name, or else with this former name. Raises NotFoundError."""
    number = view.shares.former.get(name)
    return share_named(view, name) if number is None else view.shares.all[number]


def numbers_by_name(view: StateView) -> dict[str, int]:
    """Of all shares, by their present and former names."""
    return {**view.shares.former, **{each.name: each.number for each in view.shares.all.values()}}


def former_names(view: StateView, share: int) -> list[str]:
    """The oldest first."""
    return [name for name, number in view.shares.former.items() if number == share]


def former_after(view: StateView, event: ShareRenamed) -> list[str]:
    """A share's former names after an event. One that only stays for its snapshots has none."""
    if event.name.startswith(RETIRED_PREFIX):
        return []
    names = [*former_names(view, event.number), view.shares.all[event.number].name]
    return [each for each in names if each != event.name][-FORMER_NAMES_MAX:]


def decide_rename_share(view: StateView, share: Share, name: str) -> Decision:
    """Give a share another name. Raises InvalidError, ExistsError."""
    check_name(name, "share")
    if name.startswith(RETIRED_PREFIX):
        raise InvalidError(
            f"names that begin with {RETIRED_PREFIX} are for removed shares: choose another one"
        )
    if name in view.shares.by_name:
        raise ExistsError(f"there is a share {name} already")
    return Decision((ShareRenamed(share.number, name),))
