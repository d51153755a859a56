"""A directory into which a tree is copied."""

import stat
from unittest.mock import Mock

import pytest

from wormfs.fs.trees.copying import TreeCopier
from wormfs.fs.trees.local import LocalDirectory


@pytest.mark.parametrize(
    ("mode", "before", "meanwhile"),
    [(0o700, 0o755, 0o700), (0o775, 0o750, 0o750), (0o755, 0o2770, 0o2750)],  # new files still get its group
)
def test_a_directory_that_is_there_allows_no_more_than_its_source_while_it_is_filled(
    tmp_path, mode, before, meanwhile
):
    for name, bits in ("source", mode), ("copy", before):
        (tmp_path / name).mkdir()
        (tmp_path / name).chmod(bits)
    (tmp_path / "source/file").write_bytes(b"secret")
    modes = []

    def note(*_):
        modes.append(stat.S_IMODE((tmp_path / "copy").stat().st_mode))

    with LocalDirectory.at(bytes(tmp_path)) as top:
        TreeCopier(Mock(begin_file=note), recursive=True).copy(top, top.lookup(b"source"), top, b"copy")
    note()
    assert modes == [meanwhile, mode]
