"""Savings in words, for `wormfs status` and `wormfs usage`."""

from wormfs.core.wording import human_bytes
from wormfs.rpc.v1 import space_pb2

WAYS = ("compression", "dedup", "copies", "packing")


def saved_bytes(saved: space_pb2.Savings) -> dict[str, int]:
    """The bytes on disks that each way saves."""
    return {way: getattr(saved, f"{way}_bytes") for way in WAYS}


def savings_text(saved: space_pb2.Savings) -> str:
    """Such as `3.0 GiB on disks: 2.0 GiB by compression (3.1 to 1), 1.0 GiB by copies`; empty if none."""
    found = {way: length_bytes for way, length_bytes in saved_bytes(saved).items() if length_bytes}
    parts = {way: f"{human_bytes(length_bytes)} by {way}" for way, length_bytes in found.items()}
    if "compression" in parts and saved.compressed_to_bytes:
        parts["compression"] += f" ({saved.compressed_from_bytes / saved.compressed_to_bytes:.1f} to 1)"
    return f"{human_bytes(sum(found.values()))} on disks: {', '.join(parts.values())}" if found else ""


def snapshots_text(length_bytes: int) -> str:
    """What snapshots cost."""
    return f"{human_bytes(length_bytes)} on disks that no file needs any more"
