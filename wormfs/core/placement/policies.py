"""Which policy holds where.

The number of a policy means the same values for ever; number 0 is the cluster's first. A file keeps the
number inherited from its directory when the file was made, also when it moves. A stripe keeps the number
that it was written for.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace

from wormfs.core.errors import InvalidError
from wormfs.core.events import Event, PolicyGiven, PolicyMade
from wormfs.core.inheritance import setting_directory
from wormfs.core.layout.owners import owners_of
from wormfs.core.limits import NUMBER_MAX, ROOT_INODE
from wormfs.core.model.inode_flags import SEALED
from wormfs.core.model.records import Inode, Stripe
from wormfs.core.model.snapshot_inodes import real_inode
from wormfs.core.model.stripes import chunk_length_bytes
from wormfs.core.placement.repair import target_policy
from wormfs.core.placement.survival import is_as_safe
from wormfs.core.state import Decision, StateView
from wormfs.core.types import Codec, Policy


def policy_source(view: StateView, directory: Inode) -> Inode:
    """The directory whose policy holds for new files in `directory`."""
    return setting_directory(view, directory, lambda row: row.policy != 0)


def policy_below(view: StateView, directory: Inode) -> int:
    """The number of the policy for new files in a directory."""
    return policy_source(view, directory).policy or view.policies.root_number


def cold_number(view: StateView, number: int) -> int:
    """The number of the policy that cold files get instead of this one. It was made together with it."""
    policies = view.policies.all
    cooled = policies[number].cooled()
    return next(each for each in policies if policies[each] == cooled) if cooled.is_cold else number


def policy_for(view: StateView, inode: int) -> Policy:
    """The policy for what is written in a directory or file; the root's for an inode that is gone."""
    row = view.inodes.get(inode)
    if row is None:
        return view.policies.all[view.policies.root_number]
    return view.policies.all[policy_below(view, row) if row.is_dir else row.policy]


def file_policy(view: StateView, file: Inode) -> Policy:
    """The policy for new stripes of a file. `chunk_size_bytes`: the length of a full stripe's chunks.

    A file keeps its stripe size, so these chunks may have another length than the policy says.
    """
    policy = view.policies.all[file.policy]
    return replace(policy, chunk_size_bytes=chunk_length_bytes(file.stripe_size_bytes, policy.k))


def check_disks(policy: Policy, disk_count: int) -> None:
    """Raise InvalidError when a cluster with so many disks cannot hold whole stripes."""
    width = policy.k + policy.m
    if disk_count < width:
        raise InvalidError(
            f"policy {policy} needs {width} disks, and the cluster has {disk_count}: add disks, or choose a "
            "policy with fewer chunks"
        )


def may_convert(view: StateView, row: Inode, policy: int) -> bool:
    """Whether a file may get a policy. It gets no weaker one while it is sealed, or in a locked snapshot."""
    if policy == row.policy or is_as_safe(view.policies.all[policy], view.policies.all[row.policy]):
        return True
    return not _is_retained(view, row)


def _is_retained(view: StateView, row: Inode) -> bool:
    last = view.relocation.last_row(row.inode) or row  # the owner of kept stripes has no share
    return bool(row.flags & SEALED) or real_inode(row.inode) <= view.retention.last_locked_inode(last.share)


def has_retained_owner(view: StateView, inode: int, stripe: Stripe) -> bool:
    """Whether a file that has this stripe is sealed, or may be in a locked snapshot."""
    rows = (view.inodes.get(owner.inode) for owner in owners_of(view, inode, stripe))
    return any(_is_retained(view, row) for row in rows if row is not None)


def outdated_policies(view: StateView, in_use: Iterable[int]) -> dict[int, int]:
    """The policies that no directory has any more, and that have less parity than the root's.

    `in_use`: the numbers that other directories have. Each comes with the number that replaces it: the
    root's, or for a cold one the root's cold one.
    """
    policies, root = view.policies.all, view.policies.root_number
    kept = {each for number in {root, *in_use} for each in (number, cold_number(view, number))}
    cold = cold_number(view, root)
    heirs = {
        number: cold if each.is_cold else root for number, each in policies.items() if number not in kept
    }
    return {old: new for old, new in heirs.items() if policies[old].m < policies[new].m}


def _after_removal(view: StateView, row: Inode, stripe: Stripe, outdated: Mapping[int, int]) -> Inode:
    """An owner of a stripe, with the policy that it asks for.

    No conversion gives a policy to a file that only snapshots or the trash have: it is in no directory, and
    a snapshot's rows never change. So its row may be older than its stripes, and must not weaken them again.
    """
    real = row if real_inode(row.inode) == row.inode else view.inodes.get(real_inode(row.inode))
    if real is not None and real.nlink:
        return row
    policies = view.policies.all
    if stripe.m == policies[stripe.policy].m >= policies[row.policy].m:
        row = row._replace(policy=stripe.policy)
    heir = outdated.get(row.policy, row.policy)
    return row._replace(policy=heir) if may_convert(view, row, heir) else row


def policy_on_return(view: StateView, file: Inode, holder: Inode) -> int:
    """The number of the policy for a file that comes from a snapshot or from the trash into `holder`.

    It is the file's own, unless its stripes have more parity by now. For a file without stripes, the
    directory's policy counts instead of theirs.
    """
    first = next(iter(view.content.stripes_from(file.inode, 0, 1, NUMBER_MAX)), None)
    number = policy_below(view, holder) if first is None else first.policy
    new, old = view.policies.all[number], view.policies.all[file.policy]
    return number if new.m > old.m and may_convert(view, file, number) else file.policy


def wanted_policy(
    view: StateView, inode: int, stripe: Stripe, outdated: Mapping[int, int] | None = None
) -> int:
    """The number of the policy that a stripe of `inode` should have now: that of its file.

    If several files share it, it is the policy that survives the loss of the most disks, and that
    retention allows for them all. Among equals, it stays hot while one of the files is.
    `outdated`: from `outdated_policies`, if removed files are to get the policies that replace these.
    """
    found = filter(None, [view.inodes.get(owner.inode) for owner in owners_of(view, inode, stripe)])
    rows = [_after_removal(view, row, stripe, outdated or {}) for row in found]
    numbers = {row.policy for row in rows}
    allowed = {each for each in numbers if all(may_convert(view, row, each) for row in rows)}
    policies = view.policies.all
    return max(
        allowed or numbers,
        key=lambda number: (policies[number].m, not policies[number].is_cold, number),
        default=stripe.policy,
    )


def must_convert(stripe: Stripe, file_policy: int, policies: Mapping[int, Policy]) -> bool:
    """Whether a stripe was written for another k, m, codec or class than its file's policy has now."""
    wanted, written = policies[file_policy], target_policy(stripe, policies)
    other_codec = wanted.codec not in (Codec.UNSPECIFIED, stripe.codec) and stripe.k > 1
    # Older programs noted no policy: a stripe that is wider than any of this one was written for another.
    is_other = (written.k, written.m, written.disk_class) != (wanted.k, wanted.m, wanted.disk_class)
    return is_other or stripe.k > wanted.k or other_codec


def decide_set_policy(view: StateView, directory: Inode, policy: Policy | None) -> Decision:
    """Give a directory a policy for what is made in it from now on; None: the one inherited again."""
    if policy is None:
        return Decision((PolicyGiven(directory.inode, 0),) if directory.policy else ())
    is_root = directory.inode == ROOT_INODE
    before = view.policies.root_number if is_root else directory.policy
    if (before or is_root) and view.policies.all[before] == policy:
        return Decision(())
    # A directory cannot have number 0: 0 means that it has no policy of its own.
    known = [number for number, each in view.policies.all.items() if number and each == policy]
    number = known[0] if known else max(view.policies.all) + 1
    events: tuple[Event, ...] = (PolicyGiven(directory.inode, number),)
    if known:
        return Decision(events)
    if policy.cold and policy.cooled() not in view.policies.all.values():
        events = (PolicyMade(number + 1, policy.cooled()), *events)
    return Decision((PolicyMade(number, policy), *events))
