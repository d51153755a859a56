"""Compares the inline data of a lone replica with its only other copy: the checkpoint and the log."""

import shutil
import sqlite3
from collections.abc import Sequence
from contextlib import closing
from itertools import islice
from pathlib import Path

import trio

from wormfs.core.errors import UnavailableError
from wormfs.metadata.database import connect
from wormfs.metadata.keeper import StateKeeper
from wormfs.metadata.log.port import LogRecord
from wormfs.metadata.state.files import apply_record, extract_checkpoint, state_path
from wormfs.metadata.state.old_inline import inline_digest
from wormfs.metadata.state.sqlite_state import SqliteState

_BATCH = 64


async def inline_data_matches_log(keeper: StateKeeper) -> bool:
    """Build a second state in threads, and compare. Raises WormError, also if the log gets trimmed."""
    keeper.space.require_space_for_copy()
    log, path = keeper.log, keeper.disk / "metadata" / "second" / "state.db"
    try:
        shutil.rmtree(path.parent, ignore_errors=True)
        path.parent.mkdir()
        if log.checkpoint is not None:
            await trio.to_thread.run_sync(extract_checkpoint, log, path)
        await keeper.commit_when_settled()
        sequence, digest = await trio.to_thread.run_sync(_committed, state_path(keeper.disk))
        with closing(await trio.to_thread.run_sync(SqliteState.at, path)) as second:
            records = islice(log.read(second.head.applied), sequence - second.head.applied)
            while batch := list(islice(records, _BATCH)):
                await trio.to_thread.run_sync(_apply, second, batch)
            if second.head.applied != sequence:
                raise UnavailableError(f"the log does not reach entry {sequence} now")
            return digest == await trio.to_thread.run_sync(inline_digest, second.connection)
    except (OSError, sqlite3.Error) as error:
        raise UnavailableError(f"{path}: the state cannot be compared with the log: {error}") from error
    finally:
        shutil.rmtree(path.parent, ignore_errors=True)


def _committed(database: Path) -> tuple[int, str]:
    with closing(connect(database)) as connection:
        connection.execute("BEGIN")
        (sequence,) = connection.execute("SELECT value FROM head WHERE key = 'applied'").fetchone()
        return int(sequence), inline_digest(connection)


def _apply(state: SqliteState, records: Sequence[LogRecord]) -> None:
    for record in records:
        apply_record(state, record)
    state.commit()
    state.restart_write_ahead_log()
