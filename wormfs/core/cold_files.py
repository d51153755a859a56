"""Which files are cold. Pure.

A directory's policy may name a second one for cold files. A file is cold when nobody has changed it for the
policy's time, or when it is an S3 object of a cold storage class. It then has the policy `Policy.cooled()`,
and its stripes are written anew. A cold file that is changed gets the directory's policy for its new stripes.
"""

from collections.abc import Iterable

from wormfs.core.events import PolicyGiven
from wormfs.core.model.records import Inode
from wormfs.core.objects.records import COLD_CLASSES, RECORD_XATTR, STORAGE_CLASSES, class_number
from wormfs.core.placement.policies import cold_number, may_convert, policy_below
from wormfs.core.state import Decision, StateView


def policy_due(view: StateView, file: Inode, inherited: int, now_ns: int) -> int:
    """The number of the policy that a file should have in a directory whose policy is `inherited`."""
    cold = view.policies.all[inherited].cold
    if cold is None:
        return inherited
    changed_ns = max(file.mtime_ns, file.birth_ns)  # `cp -p` gives a new file an old mtime
    is_old = cold.after_s > 0 and changed_ns + cold.after_s * 10**9 <= now_ns
    if is_old or STORAGE_CLASSES[class_number(view.inodes.xattr(file.inode, RECORD_XATTR))] in COLD_CLASSES:
        return cold_number(view, inherited)
    return inherited


def decide_cooling(view: StateView, *, directory: int, inodes: Iterable[int], now_ns: int) -> Decision:
    """Give the cold policy to the cold ones among these files of a directory, and take it from the others.

    A cold file keeps another cold policy. One with several names stays cold: its directories may disagree.
    """
    holder, policies = view.inodes.get(directory), view.policies.all
    if holder is None or policies[inherited := policy_below(view, holder)].cold is None:
        return Decision(())
    cold, events = cold_number(view, inherited), []
    for row in filter(None, map(view.inodes.get, inodes)):
        is_cold = policies[row.policy].is_cold
        if is_cold and row.nlink > 1:
            continue
        due = policy_due(view, row, inherited, now_ns)
        if (due == cold) != is_cold and may_convert(view, row, due):
            events.append(PolicyGiven(row.inode, due))
    return Decision(tuple(events))
