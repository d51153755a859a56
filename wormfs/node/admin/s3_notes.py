"""The notes of `status` about stored S3 configurations with parts that do not work as they are written."""

from wormfs.core.objects.configuration_checks import bucket_flaws, key_flaws
from wormfs.core.state import StateView
from wormfs.node.admin.problems import Grade, Problem

_NOTES_MAX = 20


def configuration_notes(view: StateView) -> list[Problem]:
    """One for each document and key, up to _NOTES_MAX, and one that counts the others."""
    notes = []
    for share in view.shares.all.values():
        where = " at the mirror's source" if view.mirrors.shown(share.number) else ""
        for name, flaw in bucket_flaws(view, share):
            kind = name if name == "policy" else f"{name} configuration"
            text = f"the {kind} of the bucket {share.name} does not work as it is written ({flaw})"
            notes.append(Problem(Grade.NOTE, text, f"correct it{where}, and store it again through S3"))
    for name, flaw in key_flaws(view):
        text = f"the policy of the S3 key {name} does not work as it is written ({flaw})"
        notes.append(Problem(Grade.NOTE, text, "replace the key: `wormfs s3-key create --policy`"))
    if len(notes) > _NOTES_MAX:
        text = f"{len(notes) - _NOTES_MAX:,} more configurations of buckets and S3 keys have such mistakes"
        notes[_NOTES_MAX:] = [Problem(Grade.NOTE, text, "they are named once those above are corrected")]
    return notes
