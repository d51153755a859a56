"""What its mirror means for a share: whether it has one, and what an admin may change of a target."""

from wormfs.core.model.mirrors import Mirror, MirrorRole, MirrorsView


def is_removed(mirror: Mirror) -> bool:
    """Whether a share has no mirror any more, and only keeps its id and snapshots so that it can go on."""
    return mirror.has_ended and mirror.role == MirrorRole.SOURCE


def has_mirror(mirrors: MirrorsView, share: int) -> bool:
    """Whether a share has a mirror that was not removed."""
    return share in mirrors.all and not is_removed(mirrors.all[share])


def mirror_count(mirrors: MirrorsView) -> int:
    """Without those that were removed."""
    return sum(not is_removed(each) for each in mirrors.all.values())
