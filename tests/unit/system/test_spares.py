"""A spare copy undoes damage, and nothing that somebody did on purpose."""

import os

import pytest

from wormfs.security.cluster_keys import ClusterKeys
from wormfs.store.disk import read_identity
from wormfs.system import spares
from wormfs.system.durable import write_file

GOOD = b'{"uuid": "%s", "cluster_id": "c", "node": 1, "number": 2}' % (b"u" * 36)
FLIPPED = GOOD.replace(b"2", b"3")


@pytest.fixture
def path(tmp_path):
    made = tmp_path / "wormfs-disk.json"
    write_file(made, GOOD)
    os.utime(made, (1, 1))
    spares.keep(made)
    return made


@pytest.mark.parametrize(
    "damaged", [FLIPPED, GOOD[:9], b"", bytes(512)], ids=["flip", "cut", "empty", "zeros"]
)
def test_a_disk_keeps_its_number(path, damaged):
    path.write_bytes(damaged)
    assert read_identity(path.parent)["number"] == 2
    assert path.read_bytes() == GOOD


def test_any_change_without_a_write_is_damage(path):
    path.write_bytes(b"anything")
    assert spares.read(path) == b"anything"
    os.utime(path, (1, 1))
    assert spares.read(path) == GOOD


def test_a_file_that_an_earlier_release_has_replaced_stays(path):
    path.with_name("new").write_bytes(FLIPPED)
    path.with_name("new").replace(path)
    assert spares.read(path) == FLIPPED


def test_a_damaged_spare_is_replaced_and_a_needless_one_removed(path):
    (spare,) = path.parent.glob("*.spare")
    sound = spare.read_bytes()
    spare.write_bytes(sound.replace(GOOD, FLIPPED))
    spares.keep(path)
    assert (path.read_bytes(), spare.read_bytes()) == (GOOD, sound)
    path.unlink()
    spares.keep(path)
    assert not spare.exists()


def test_a_damaged_cluster_key_is_never_used(tmp_path):
    keys, file = ClusterKeys(tmp_path), tmp_path / "sealing.json"
    keys.make(2)
    printed = keys.printed()
    spares.keep(file)
    file.write_bytes(file.read_bytes().replace(b'"2"', b'"3"'))
    assert keys.printed() == printed
    assert {each.stat().st_mode & 0o777 for each in tmp_path.iterdir()} == {0o600}


@pytest.mark.parametrize(("more_bytes", "is_edit"), [(0, True), (-1, True), (-3, False), (28, False)])
def test_a_ca_that_an_admin_has_cut_off_stays_away(tmp_path, more_bytes, is_edit):
    file, one = tmp_path / "trusted.pem", b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
    write_file(file, one * 2)
    os.utime(file, (1, 1))
    spares.keep(file)
    os.truncate(file, len(one) + more_bytes)
    assert spares.read(file) == (one[: len(one) + more_bytes] if is_edit else one * 2)


def test_root_does_not_repair_its_own_file_from_the_spare_of_another_user(path, tmp_path):
    (theirs := tmp_path / "theirs").mkdir()
    (theirs / path.name).symlink_to(path)
    os.chown(path.with_name(f"{path.name}.spare").rename(theirs / f"{path.name}.spare"), 1000, 1000)
    path.write_bytes(FLIPPED)
    spares.restore(theirs / path.name)
    assert path.read_bytes() == FLIPPED
