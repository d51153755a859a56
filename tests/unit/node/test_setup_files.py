"""The configuration files that commands edit."""

import os

import pytest

from wormfs.node.setup.files import write_text


@pytest.mark.skipif(os.geteuid() != 0, reason="only root gives files away")
@pytest.mark.parametrize("owner", [(0, 1234), (1234, 1235)])
def test_an_edited_file_stays_readable_for_the_node(tmp_path, owner):
    (file := tmp_path / "node.yaml").write_text("name: a\n", encoding="utf-8")
    os.chown(file, *owner)
    file.chmod(0o640)
    write_text(file, "name: b\n")
    found = file.stat()
    assert (found.st_uid, found.st_gid, found.st_mode & 0o777) == (*owner, 0o640)
    assert file.read_text(encoding="utf-8") == "name: b\n"
