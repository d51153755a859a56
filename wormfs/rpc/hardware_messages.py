"""Converts what nodes report of their hardware (core/placement/hardware.py) from and to messages."""

from wormfs.core.placement.hardware import DiskHardware
from wormfs.rpc.v1 import cluster_pb2 as pb


def hardware_message(found: DiskHardware) -> pb.DiskHardware:
    """For a report."""
    return pb.DiskHardware(
        drives=sorted(found.drives),
        trial_drives=sorted(found.trial_drives),
        file_systems=sorted(found.file_systems),
        folder=found.folder,
        folder_in=found.folder_in,
    )


def hardware_record(message: pb.DiskHardware) -> DiskHardware:
    """Of a report."""
    return DiskHardware(
        frozenset(message.drives),
        frozenset(message.trial_drives),
        frozenset(message.file_systems),
        message.folder,
        message.folder_in,
    )
