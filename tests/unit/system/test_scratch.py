"""Tables in a temporary file."""

import os
from contextlib import closing

import pytest

from wormfs.system.processes import resident_bytes
from wormfs.system.scratch import Scratch, ScratchError

SCHEMA = "CREATE TABLE rows (data BLOB);"
ADD = "INSERT INTO rows VALUES (?)"


def test_a_large_table_does_not_stay_in_memory():
    with closing(Scratch(SCHEMA)) as scratch:
        before_bytes = resident_bytes(os.getpid())
        scratch.run_for_each(ADD, ((bytes(4000),) for _ in range(25_000)))
        assert scratch.run("SELECT sum(length(data)) FROM rows") == [(100_000_000,)]
        assert resident_bytes(os.getpid()) - before_bytes < 30_000_000


def test_a_full_file_is_reported_with_its_remedy():
    with closing(Scratch(SCHEMA)) as scratch:
        scratch.run("PRAGMA max_page_count = 10")
        with pytest.raises(ScratchError, match=r"is full\): free some space in its \$TMPDIR"):
            scratch.run(ADD, (bytes(1 << 20),))
