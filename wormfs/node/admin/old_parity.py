"""What `status` says about stripes that have less parity because their policy is an earlier one."""

from collections.abc import Iterator

from wormfs.core.model.jobs import JobKind
from wormfs.core.placement.survival import is_as_safe
from wormfs.core.types import Codec, Policy
from wormfs.core.wording import counted
from wormfs.metadata.state.policy_places import outdated_now
from wormfs.node.admin.operations import Cluster
from wormfs.node.admin.problems import Grade, Problem

_CODEC_FLAGS = {Codec.ZFEC: " --codec zfec", Codec.ISAL_CAUCHY: " --codec isal"}


def old_parity(cluster: Cluster) -> Iterator[Problem]:
    """A note for each such policy. There is none while a conversion of the root is at work."""
    machine = cluster.machine
    policies, root = machine.cluster.policies, machine.cluster.policy
    weaker = {
        number: danger.stripes
        for number, danger in cluster.health.by_policy.items()
        if danger.stripes and policies[number].m < max(root.m, root.cooled().m)
    }
    if not weaker or any(
        job.kind == JobKind.CONVERT and job.runs and not job.inode for job in machine.jobs()
    ):
        return
    for number, heir in machine.read(outdated_now).items():
        if number in weaker:
            old, new = policies[number], policies[heir]
            text = (
                f"the earlier policy {old}, with less parity than {new}, still holds for "
                f"{counted(weaker[number], 'stripe')} of files, snapshots or the trash"
            )
            remedy = f"`{conversion_command(root)}`"
            if not is_as_safe(new, old):
                remedy += (
                    f"; sealed files and locked snapshots need a policy such as {old.k}+{new.m} for that"
                )
            yield Problem(Grade.NOTE, text, remedy)


def conversion_command(root: Policy) -> str:
    """The command that converts everything, and leaves the root's policy as it is."""
    cold = f" --cold {root.cooled()}" if root.cold else ""
    after = f" --after {root.cold.after_s}s" if root.cold and root.cold.after_s else ""
    return f"wormfs policy set / {root}{cold}{after}{_CODEC_FLAGS.get(root.codec, '')} --convert"
