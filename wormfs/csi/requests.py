"""Reads the fields of CSI requests. Each function raises InvalidError for what it cannot use."""

import difflib
import hashlib
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from google.protobuf.message import Message

from wormfs.core.auth.identities import proper_name
from wormfs.core.errors import InvalidError
from wormfs.core.limits import NUMBER_MAX
from wormfs.core.namespace.snapshots import SNAPSHOTS_MAX
from wormfs.core.namespace.space_settings import CHOICES
from wormfs.rpc.v1 import csi_pb2 as pb
from wormfs.settings.kinds import (
    BOOLEAN,
    CLASSED_POLICY,
    COLD_AGE,
    DISK_CLASS,
    POLICY,
    ValueKind,
    choice,
    integer,
)
from wormfs.system.mount_options import KERNEL_FLAGS, arguments_for, split_options
from wormfs.system.mounts import absolute_point

ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,59}")
"""An id can name a share, and two of them fit into the name of a snapshot."""
VOLUME_PARAMETERS = {
    "policy": POLICY,
    "class": DISK_CLASS,
    "cold": CLASSED_POLICY,
    "after": COLD_AGE,
    **{name: choice(*words) for name, words in CHOICES.items()},
    "encrypted": BOOLEAN,
    "files": integer(1, NUMBER_MAX),
    "snapshots": integer(1, SNAPSHOTS_MAX),
}
_OF_KUBERNETES = "csi.storage.k8s.io/"
_TEXT_MAX_BYTES = 4095
_ALWAYS = ("nosuid", "nodev")
"""Root in one pod must not prepare a way to root for the pods that share the volume."""


def require(request: Message, *names: str) -> None:
    """Check that a request has these fields."""
    given = {field.name: value for field, value in request.ListFields()}
    for name in names:
        if name not in given:
            raise InvalidError(f"the request has no {name}")
        value = given[name]
        if isinstance(value, str) and ("\0" in value or len(value.encode()) > _TEXT_MAX_BYTES):
            raise InvalidError(f"{name} may have up to {_TEXT_MAX_BYTES} bytes, and no NUL")


def id_of(name: str) -> str:
    """The id for a new volume or snapshot. The names that Kubernetes makes stay as they are."""
    if ID.fullmatch(name):
        return name
    return f"{proper_name(name)[:27]}-{hashlib.sha256(name.encode()).hexdigest()[:32]}"


def mount_point(text: str) -> Path:
    """A path as the mount table has it."""
    if not text.startswith("/"):
        raise InvalidError(f"{text!r} cannot be a mount point: give an absolute path")
    return absolute_point(text)


def parse_parameters(given: Mapping[str, str], kinds: Mapping[str, ValueKind]) -> dict[str, Any]:
    """The values of the parameters of a storage class or a snapshot class."""
    values = {}
    for name, text in sorted(given.items()):
        if name.startswith(_OF_KUBERNETES):
            continue
        if name not in kinds:
            raise InvalidError(
                f"the class has an unknown parameter {name!r}; there are {', '.join(kinds) or 'none'}"
            )
        try:
            values[name] = kinds[name].parse(text)
        except (ValueError, TypeError) as error:
            raise InvalidError(
                f"parameter {name} of the class: {kinds[name].complaint(text, error)}"
            ) from None
    if "after" in values and "cold" not in values:
        raise InvalidError("parameter after of the class needs the parameter cold, such as 4+2@hdd")
    return values


def check_capabilities(capabilities: Iterable[pb.VolumeCapability]) -> None:
    """Check that volumes can be used in all these ways."""
    for each in capabilities:
        if not each.HasField("mount"):
            raise InvalidError("a WormFS volume is no block device: use `volumeMode: Filesystem`")
        if each.access_mode.mode not in pb.VolumeCapability.Mode.values()[1:]:
            raise InvalidError("the access mode is missing or unknown: set the claim's `accessModes`")
        mount_arguments(each)


def mount_arguments(capability: pb.VolumeCapability) -> list[str]:
    """The options of `wormfs mount`. No message shows an option's value: CSI allows secrets there."""
    options = split_options(capability.mount.mount_flags)
    arguments = ["--read-only"] if only_reads(capability) else []
    for option in (*_ALWAYS, *options):
        name, generic = option.partition("=")[0], arguments_for(option)
        if f"no{name}" in _ALWAYS:
            raise InvalidError(f"a volume always has no{name}: remove {name} from `mountOptions`")
        if generic is None:
            close = difflib.get_close_matches(name, ["ro", "hard", "soft", "context", *KERNEL_FLAGS], 1)
            hint = f"did you mean {close[0]}?" if close else "docs/deploy/kubernetes.md lists all"
            raise InvalidError(f"`mountOptions` has the unknown option {name[:64]!r}: {hint}")
        if name != "hard":
            arguments += generic
    return arguments if "--soft" in arguments else [*arguments, "--hard"]


def only_reads(capability: pb.VolumeCapability) -> bool:
    """Whether the access mode allows no writer."""
    return capability.access_mode.mode in (
        capability.SINGLE_NODE_READER_ONLY,
        capability.MULTI_NODE_READER_ONLY,
    )


def is_for_one_node(capability: pb.VolumeCapability) -> bool:
    """Whether the access mode allows only one node at a time."""
    return pb.VolumeCapability.Mode.Name(capability.access_mode.mode).startswith("SINGLE_NODE")


def capacities(wanted: pb.CapacityRange) -> range:
    """The quotas that the caller accepts, in bytes. None is 0, which would mean no limit."""
    accepted = range(wanted.required_bytes or 1, (wanted.limit_bytes or NUMBER_MAX) + 1)
    if accepted.start < 0 or not accepted:
        raise InvalidError(f"no volume can have from {wanted.required_bytes} to {wanted.limit_bytes} bytes")
    return accepted
