"""What its mirror means for a share: whether it has one, and what an admin may change of a target."""

from itertools import count

from wormfs.core.errors import ExistsError, InvalidError
from wormfs.core.model.mirrors import Mirror, MirrorRole, MirrorsView
from wormfs.core.shares.membership import share_with
from wormfs.core.state import StateView


def is_removed(mirror: Mirror) -> bool:
    """Whether a share has no mirror any more, and only keeps its id and snapshots so that it can go on."""
    return mirror.has_ended and mirror.role == MirrorRole.SOURCE


def has_mirror(mirrors: MirrorsView, share: int) -> bool:
    """Whether a share has a mirror that was not removed."""
    return share in mirrors.all and not is_removed(mirrors.all[share])


def mirror_count(mirrors: MirrorsView) -> int:
    """Without those that were removed."""
    return sum(not is_removed(each) for each in mirrors.all.values())


def target_directory_name(view: StateView, parent: int, share: str) -> bytes:
    """The name for the directory of a new target. Raises ExistsError if an admin can and must make room.

    It is the share's name. Retention may keep another directory there for good. Then the name gets a number
    after a `~`, which no share has in its name.
    """
    name = share.encode()
    found = view.names.get(parent, name)
    if found is None:
        return name
    if not view.retention.is_pinned(found):
        raise ExistsError(f"it has a directory {share} already: move that away, or use `token --prefix`")
    numbered = (b"%s~%d" % (name, number) for number in count(2))
    return next(each for each in numbered if view.names.get(parent, each) is None)


def check_no_target(view: StateView, inode: int, what: str, *, is_own_at_top: bool = False) -> None:
    """Raise InvalidError before an admin sets something in a target, where a transfer would replace it.

    `is_own_at_top`: no mirror sends it, and a transfer may replace any inode but the share's directory.
    """
    share = view.shares.all.get(share_with(view, inode))
    mirror = share and view.mirrors.all.get(share.number)
    if (
        not share
        or not mirror
        or mirror.role == MirrorRole.SOURCE
        or (is_own_at_top and inode == share.inode)
    ):
        return
    where = "on the share's own directory" if is_own_at_top else "at the source"
    raise InvalidError(f"the share {share.name} is the target of a mirror: set its {what} {where}")
