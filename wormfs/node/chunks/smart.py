"""Asks `smartctl --json` (smartmontools 7.0 or later) about a drive."""

import json
import re
import shlex
import subprocess
from typing import Any, NamedTuple

import trio

from wormfs.system.block_devices import printable_line

TIMEOUT_S = 60.0
_REALLOCATED = 5
"""This ATA attribute counts retired sectors or blocks under all the names that drivedb.h gives it."""
_PENDING = ("Current_Pending_Sector", "Pending_Sector_Count")
"""Names of attribute 197. Under its other names in drivedb.h it counts ECC or read errors, or nothing."""
_EVER_PENDING = "Total_Pending_Sectors"
"""Attribute 197 of drives that do not lower it when they reallocate a sector."""
_NVME_WARNINGS = {
    0x01: "the spare blocks are used up",
    0x04: "the drive is no longer reliable",
    0x08: "the drive is read-only",
    0x10: "the drive's power-loss protection has failed",  # a power cut may lose writes that were synced
}
"""Bits of NVMe's critical warning. Heat (0x02) is left out: it passes, and it hits all drives of a server.
So is the persistent memory region (0x20), which holds no files."""
_COUNT_MAX = 1 << 32


class Smart(NamedTuple):
    """What a drive says of itself."""

    problem: str = ""  # why nothing is known
    failure: str = ""
    bad_sectors: int = 0  # in its whole life
    pending_sectors: int = 0


async def ask_smartctl(command: str, device: str) -> Smart:
    """Run `command`, such as `sudo smartctl`. A sleeping drive is not woken. Never raises."""
    if not device:
        return Smart("its folder is not on exactly one drive")
    try:
        arguments = [*shlex.split(command), "--json", "--health", "--attributes", "--nocheck=standby", device]
        # In a thread: a process that hangs in the kernel cannot be killed, and must not hold up the node.
        done = await trio.to_thread.run_sync(
            lambda: subprocess.run(
                arguments, stdin=subprocess.DEVNULL, capture_output=True, timeout=TIMEOUT_S, check=False
            ),
            abandon_on_cancel=True,
        )
    except FileNotFoundError:
        return Smart(f"`{command}` is not installed")
    except (OSError, ValueError, subprocess.TimeoutExpired) as error:
        return Smart(f"`{command}` failed: {error}")
    return parse_smart(done.stdout, done.stderr)  # its exit code is not 0 for a failing drive either


def parse_smart(output: bytes, errors: bytes = b"") -> Smart:
    """The values in smartctl's output. Whatever cannot be understood is a `problem`, never a `failure`."""
    try:
        found = json.loads(output)
        if not isinstance(found.get("smart_status", {}).get("passed"), bool):
            messages = found.get("smartctl", {}).get("messages", [])
            return Smart(printable_line(messages[0]["string"]) if messages else "the drive has no SMART")
        return _values(found)
    except (ValueError, TypeError, KeyError, AttributeError, OverflowError):
        return Smart(
            printable_line(errors.decode(errors="replace")) or "the output of smartctl cannot be understood"
        )


def _values(found: Any) -> Smart:
    if nvme := found.get("nvme_smart_health_information_log"):
        warnings = [text for bit, text in _NVME_WARNINGS.items() if nvme.get("critical_warning", 0) & bit]
        return Smart("", ", ".join(warnings), _count(nvme.get("media_errors", 0)))
    table = found.get("ata_smart_attributes", {}).get("table", [])
    reallocated = sum(_raw_count(each) for each in table if each["id"] == _REALLOCATED)
    pending = sum(_raw_count(each) for each in table if each.get("name") in _PENDING)
    ever_pending = sum(_raw_count(each) for each in table if each.get("name") == _EVER_PENDING)
    failure = ""
    if not found["smart_status"]["passed"]:
        failing = ", ".join(each["name"] for each in table if each.get("when_failed") == "now")
        failure = printable_line("the drive expects to fail" + (f" ({failing})" if failing else ""))
    bad = max(reallocated + pending, ever_pending) + _count(found.get("scsi_grown_defect_list", 0))
    return Smart("", failure, bad, pending)


def _raw_count(attribute: Any) -> int:
    """The count as smartctl shows it, such as the 3 of `3 (2000 7)`. `value` has all of these in one."""
    shown = re.fullmatch(r"([0-9]+)( \(.*\))?", attribute["raw"].get("string", ""))
    return _count(shown[1] if shown else attribute["raw"]["value"])


def _count(value: Any) -> int:
    """Some vendors keep other figures in the upper bytes of a raw value."""
    return int(value) % _COUNT_MAX
