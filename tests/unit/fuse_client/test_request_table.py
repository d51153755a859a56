"""The table in docs/design/mount.md shows every way in which the mount answers a request."""

import re
from importlib import import_module
from pathlib import Path

from fuse_client import raw_requests
from fuse_client.device import SyncHandlers
from fuse_client.handlers import MountOperations
from fuse_client.inode_handlers import HoleHandlers, InodeHandlers
from fuse_client.lock_handlers import LockHandlers
from fuse_client.opcodes import Opcode
from fuse_client.quick_answers import QuickAnswers
from fuse_client.quick_changes import QuickChanges
from fuse_client.quick_listings import QuickListings
from fuse_client.quick_reads import QuickReads

PAGE = (Path(__file__).parents[3] / "docs/design/mount.md").read_text(encoding="utf-8")
ROWS = [
    [cell.strip(" `") for cell in line.split("|")[1:-1]]
    for line in re.findall(r"^\| [A-Z_2]+ \|.*", PAGE, re.M)
]
HOLDERS = (
    HoleHandlers,
    InodeHandlers,
    LockHandlers,
    QuickAnswers,
    QuickChanges,
    QuickListings,
    QuickReads,
    SyncHandlers,
)


def ways_in_code():
    handlers = [object.__new__(kind) for kind in HOLDERS]
    marked = [raw_requests._marked(handlers, mark) for mark in (raw_requests._AT_ONCE, raw_requests._OPCODES)]
    for code in Opcode:
        name = raw_requests._name_of(code)
        ways = [each[code].__module__.removeprefix("fuse_client.") if code in each else "" for each in marked]
        ways.append(name if name in vars(MountOperations) and code != Opcode.INIT else "")
        if any(ways):
            yield [code.name, *ways]


def test_the_table_has_the_ways_of_the_code():
    assert [row[:4] for row in ROWS] == list(ways_in_code())


def test_each_rule_of_the_table_exists():
    rules = [row[4] for row in ROWS if row[4]]
    assert "namespace.renaming.decide_rename" in rules
    for rule in rules:
        module, _, name = rule.rpartition(".")
        assert hasattr(import_module(f"wormfs.core.{module}"), name), rule
