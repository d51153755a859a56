"""The library, REST and S3 change no old byte of an append-only or immutable file."""

import pytest

import wormfs
from tests.fuse.test_inodes import APPEND_ONLY, IMMUTABLE, set_flags
from tests.protocols.model import ROOT
from tests.protocols.ways import RefusedError, Ways
from tests.s3.clusters import s3_cluster

pytestmark = [pytest.mark.cluster, pytest.mark.fuse]
OLD = b"old bytes"
VERSIONED = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


@pytest.fixture(scope="module")
def ways(short_folder):
    with s3_cluster(short_folder() / "c", admin=True) as s3, Ways(s3) as made:
        yield made


@pytest.mark.parametrize("is_versioned", [False, True])
@pytest.mark.parametrize("flag", [APPEND_ONLY, IMMUTABLE])
def test_no_way_replaces_or_removes_the_file(ways, flag, is_versioned):
    bucket = f"/guarded-{flag}-{is_versioned:d}"
    path, other = f"{bucket}/file", f"{bucket}/other"
    library, rest, s3 = [ways[ROOT, each] for each in ("library", "rest", "s3")]
    s3.call(f"PUT {bucket}")
    if is_versioned:
        s3.call(f"PUT {bucket}?versioning", VERSIONED)
    version = s3.upload(path, OLD)
    s3.upload(other, b"new")
    set_flags(ways.point / path[1:], flag)
    changes = [
        (library.write, path, b"new"),
        (library.write, path, b"new", 0),
        (library.call, "truncate", path, 1),
        (library.call, "copyfile", other, path),
        (s3.upload_in_parts, path, b"new"),
        (s3.remove, f"{path}?versionId={version or 'null'}"),
        *[(way.upload, path, b"new") for way in (library, rest, s3)],
        *[(way.remove, path) for way in (library, rest, s3)],
        *[(way.copy, other, path) for way in (rest, s3)],
        *[(way.rename, other, path) for way in (library, rest)],
    ]
    for change, *arguments in changes:
        with pytest.raises(RefusedError) as refusal:
            change(*arguments)
        assert refusal.value.kind == "denied", refusal.value
    assert (ways.point / path[1:]).read_bytes() == OLD


@pytest.mark.parametrize("direct", [True, False])
def test_a_file_that_the_library_opened_earlier_only_grows(ways, direct):
    name = f"earlier-{direct}"
    with wormfs.connect(config=ways.cluster.config, direct=direct) as fs, fs.open(name, "w+b", 0) as file:
        file.write(OLD)
        set_flags(ways.point / name, APPEND_ONLY)
        file.write(b", dirty")
        for change in (lambda: file.pwrite(b"new", 0), lambda: file.truncate(len(OLD))):
            with pytest.raises(PermissionError):
                change()
        with fs.open(name, "ab") as appender:
            appender.write(b", appended")
    assert (ways.point / name).read_bytes() == OLD + b", dirty, appended"
