"""Work on the metadata of a stopped node: fill it with files, and time what reads all of it.

Five million creates through a mount take hours. So a mount makes one directory with one file, and `fill`
copies their rows in SQLite. The copies have stripes, but no chunks: nothing that is measured reads those.
"""

import itertools
import sqlite3
import time
from collections.abc import Mapping, Sequence
from contextlib import closing
from pathlib import Path
from random import Random

import trio
import trio.testing

from benches.programs import BenchError
from benches.scale.figures import MIB, Figures, moved, timed
from wormfs.core.limits import ROOT_INODE
from wormfs.core.placement.repair import Situation
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.replica import Replica
from wormfs.metadata.state.columns import pack_disks
from wormfs.metadata.state.files import state_path
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.metadata.upkeep import INDEXED_PAGE
from wormfs.workers.health import count_danger
from wormfs.workers.survey import Damage, Survey
from wormfs.workers.walk import count_stripes

MODEL = "model"
"""`fill` copies the file MODEL/MODEL and its directory."""
DIRECTORY_NAME, FILE_NAME = "album-%05d", "IMG_%08d.jpg"
_SURVEYED_PAGES = 200
_PAGES_IN_A_COMMIT = 50
_FIRST = 1_000_000
"""The first inode number and stripe id of the copies: the same on each replica, and not used yet."""


def fill_replica(disks: Sequence[Path], directories: int, files_each: int, top: int = ROOT_INODE) -> Figures:
    """`fill` the state on these disks, and take a checkpoint: the log has no entries of these files."""
    with closing(Replica.open(disks)) as replica:
        figures = fill(replica.keeper.state, directories, files_each, top)
        with timed(figures, "checkpoint"):
            trio.run(replica.keeper.checkpointer.store)
    return figures


def fill(state: SqliteState, directories: int, files_each: int, top: int = ROOT_INODE) -> Figures:
    """Add directories with files to the root, or to one in it. File i is in directory i // files_each.

    Returns what the index of their stripes costs.
    """
    directory = state.names.get(top, MODEL.encode())
    file = state.names.get(directory or 0, MODEL.encode())
    root = state.inodes.get(top)
    if directory is None or file is None or root is None:
        raise BenchError("the state has no model file")
    sql, files = state.connection, directories * files_each
    state.commit()
    sql.execute("PRAGMA journal_mode=OFF")  # a write-ahead log would grow as large as the state
    state.begin()
    inode = f"{_FIRST} + i"
    _copy(sql, "inodes", directory, directories, inode=inode)
    _copy(sql, "entries", directory, directories, inode=inode, name=_name(DIRECTORY_NAME))
    inode, parent = f"{_FIRST + directories} + i", f"{_FIRST} + i / {files_each}"
    _copy(sql, "inodes", file, files, inode=inode)
    _copy(sql, "entries", file, files, inode=inode, name=_name(FILE_NAME), parent=parent)
    _copy(sql, "homes", file, files, inode=inode, directory=parent)
    _add_totals(state, top, directory, directories, files_each)
    stripe = state.content.stripe(file, 0)
    if stripe is not None:
        orders, random = list(map(pack_disks, itertools.permutations(stripe.disks))), Random(1)
        sql.create_function("shuffled", 0, lambda: random.choice(orders))
        _copy(sql, "stripes", file, files, inode=inode, stripe_id=f"{_FIRST} + i", disks="shuffled()")
        state.head.count("stripes", files)
        state.head.raise_to("last_stripe_id", _FIRST + files)
    state.names.load()  # the names in memory lack the copies
    state.inodes.put(root._replace(nlink=root.nlink + directories))
    state.inodes.use_number(_FIRST + directories + files)
    state.head.count("inodes", directories + files)
    state.commit()
    sql.execute("PRAGMA journal_mode=WAL")
    return _index(state) if stripe is not None else {}


def _add_totals(state: SqliteState, top: int, model: int, directories: int, files_each: int) -> None:
    """Add the copies to the totals. To count them anew would take half an hour for 50 million."""
    sql, one, files = state.connection, state.totals.of(model), directories * files_each
    sums = {name: f":{name} * {files_each}" for name in ("bytes", "stored_bytes", "files")}
    _copy(sql, "totals", model, directories, key="directory", directory=f"{_FIRST} + i", **sums)
    sql.execute(
        "UPDATE totals SET bytes = bytes + ?, stored_bytes = stored_bytes + ?, files = files + ?, "
        "directories = directories + ? WHERE directory IN (?, ?)",
        (files * one.bytes, files * one.stored_bytes, files, directories, ROOT_INODE, top),
    )
    sql.execute(
        "UPDATE user_totals SET bytes = bytes + ?, inodes = inodes + ? "
        "WHERE uid = (SELECT uid FROM inodes WHERE inode = ?)",
        (files * one.bytes, files + directories, model),
    )


def _index(state: SqliteState) -> Figures:
    """Build the index of stripes as a node does after an upgrade."""
    figures: Figures = {}
    before_bytes = state.size().used_bytes
    state.stripe_index.distrust()
    with timed(figures, "build the index of stripes"):
        while not state.stripe_index.is_complete:
            state.begin()
            for _ in range(_PAGES_IN_A_COMMIT):
                state.stripe_index.build_page(INDEXED_PAGE)
            state.commit()
            state.restart_write_ahead_log()
    stripes = state.head.counts().stripes
    return figures | {"index for a stripe, bytes": (state.size().used_bytes - before_bytes) / stripes}


def _name(pattern: str) -> str:
    return f"CAST(printf('{pattern}', i) AS BLOB)"


def _copy(
    sql: sqlite3.Connection, table: str, model: int, count: int, key: str = "inode", **changed: str
) -> None:
    """Copy the row whose `key` is `model`. `changed`: SQL for some columns, in which i counts from 0."""
    found = sql.execute(f"SELECT * FROM {table} WHERE {key} = ? LIMIT 1", (model,))
    row = dict(zip([each[0] for each in found.description], found.fetchone(), strict=True))
    values = ", ".join(changed.get(column, f":{column}") for column in row)
    numbers = f"WITH RECURSIVE numbers(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM numbers LIMIT {count})"
    sql.execute(f"{numbers} INSERT INTO {table} SELECT {values} FROM numbers", row)


def whole_state_figures(disks: Sequence[Path]) -> Figures:
    """Size of the metadata, and the times to open it and to look at the stripes."""
    figures: Figures = {}
    with timed(figures, "open the metadata"):
        machine = _open(disks)
    with closing(machine):
        _walk(machine, {disk.number: disk.node for disk in machine.cluster.disks()}, figures)
    size_bytes = state_path(machine.keeper.disk).stat().st_size
    figures["metadata, MiB"] = size_bytes / MIB
    figures["metadata for a file, bytes"] = size_bytes / (machine.counts().inodes - 1)
    return figures


def increment_figures(disks: Sequence[Path]) -> Figures:
    """What it costs to store the changes since the checkpoint as increments."""
    figures: Figures = {}
    with closing(_open(disks)) as machine:
        log = machine.keeper.log
        with moved(figures, "increments"), timed(figures, "increments"):
            trio.run(log.store_increments)
        figures["increments: changes, MiB"] = sum(each.length_bytes for each in log.increments) / MIB
    return figures


def _open(disks: Sequence[Path]) -> Machine:
    return Machine.open(disks, copies=min(3, len(disks)), create=False)


def _walk(machine: Machine, node_of: Mapping[int, int], figures: Figures) -> None:
    """With lost disks. A master rests between pages; a clock that stands still leaves that out."""
    for count, name in enumerate(("all disks online", "one disk offline", "two disks offline")):
        online = dict(sorted(node_of.items())[: len(node_of) - count])
        with timed(figures, f"count with {name}"):
            trio.run(count_danger, machine, online, clock=trio.testing.MockClock())
    lost = frozenset({max(node_of)})
    situation = Situation(
        machine.cluster.policies, lost, lost, len(node_of) - 1, registered=frozenset(node_of)
    )
    survey = Survey(machine, situation, trio.run(count_stripes, machine), Damage())

    async def survey_some() -> None:
        pages = itertools.count(1)
        with trio.CancelScope() as scope:
            await survey.run(lambda: scope.cancel() if next(pages) == _SURVEYED_PAGES else None)

    used_s = time.process_time()
    trio.run(survey_some, clock=trio.testing.MockClock())
    figures["survey for repair, stripes/CPU s"] = sum(survey.needs.values()) / (time.process_time() - used_s)
