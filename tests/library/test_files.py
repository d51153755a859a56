"""What the library offers beyond `os`, and what it promises between clients."""

import errno
import gc
import io
import os
import stat
import threading
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest
import trio

import wormfs
from wormfs.fs import remote
from wormfs.security import credentials

pytestmark = pytest.mark.cluster


def test_a_file_is_a_real_io_object(fs, other, top):
    data = Random(1).randbytes(9_000_000)
    with fs.open(f"{top}/a.bin", "wb") as file:
        assert isinstance(file, io.BufferedWriter)
        file.write(data)
        file.fsync()
        assert other.stat(f"{top}/a.bin").st_size == len(data)
    with other.open(f"{top}/a.bin", "rb") as file:
        buffer = bytearray(5_000_000)
        file.seek(-6_000_000, os.SEEK_END)
        assert (file.readinto(buffer), file.tell()) == (5_000_000, 8_000_000)
        assert buffer + file.read() == data[3_000_000:]
        assert file.raw.pread(5, 7) == data[7:12]
        with pytest.raises(io.UnsupportedOperation):
            file.write(b"x")
    with pytest.raises(ValueError, match="closed file"):
        file.read()


def test_text_is_utf_8_and_wrong_arguments_truncate_nothing(fs, top):
    with fs.open(f"{top}/t", "w") as file:
        print("grüße", "zwei", sep="\n", file=file)
        file.fsync()
    for wrong in ({"mode": "wr"}, {"buffering": 0}, {"newline": "x"}, {"encoding": "none"}):
        with pytest.raises((ValueError, LookupError)):
            fs.open(f"{top}/t", **{"mode": "w"} | wrong)
    assert fs.read_bytes(f"{top}/t") == "grüße\nzwei\n".encode()
    with fs.open(f"{top}/t") as file:
        assert list(file) == ["grüße\n", "zwei\n"]


def test_errors_are_those_of_python_and_name_the_path(fs, top):
    with pytest.raises(FileNotFoundError) as missing:
        fs.open(f"{top}/gone")
    assert str(missing.value) == f"[Errno 2] No such file or directory: '{top}/gone'"
    fs.symlink("loop", f"{top}/loop")
    for call, number in (
        (lambda: fs.stat(f"{top}/loop"), errno.ELOOP),
        (lambda: fs.mkdir(f"{top}/{'n' * 256}"), errno.ENAMETOOLONG),
        (lambda: fs.stat(f"{top}/a\0b"), errno.EINVAL),
        (lambda: fs.rmtree(f"{top}/.."), errno.EINVAL),
        (lambda: fs.rmtree("/"), errno.EINVAL),
        (lambda: fs.stat(""), errno.ENOENT),
        (lambda: fs.truncate(top, -1), errno.EINVAL),
        (lambda: fs.chown(top, 1 << 40, 0), errno.EINVAL),
        (lambda: fs.getxattr(top, "user.none"), errno.ENODATA),
        (lambda: fs.write_bytes(f"{top}/.snapshots/x", b""), errno.ENOENT),
    ):
        with pytest.raises(OSError, match=r"\[Errno") as failed:
            call()
        assert (failed.value.errno, failed.value.filename is None) == (number, False)
        assert "inode" not in str(failed.value).lower()


def test_no_cluster_is_an_os_error_too():
    with pytest.raises(ConnectionError, match="unix:/nowhere"):
        wormfs.connect("unix:/nowhere")
    assert not [each for each in threading.enumerate() if each.name == "wormfs"]


def test_a_long_directory_is_listed_in_order_with_attributes(fs, other, top):
    names = [f"{number:04}" for number in range(1100)] + [os.fsdecode(b"\xff")]
    for name in names:
        other.write_bytes(f"{top}/{name}", os.fsencode(name))
    with fs.scandir(top) as entries:
        found = [(entry.path, entry.stat().st_size, entry.is_file()) for entry in entries]
    assert found == [(f"{top}/{name}", len(os.fsencode(name)), True) for name in names]
    fs.rmtree(top)
    assert not other.exists(top)


@pytest.mark.parametrize("mover", ["itself", "another client"])
def test_a_cached_directory_that_is_moved_or_removed_is_not_used(fs, other, top, mover):
    changer = fs if mover == "itself" else other
    for version in (b"1", b"2", b"3"):
        changer.makedirs(f"{top}/a/b")
        changer.write_bytes(f"{top}/a/b/f", version)
        assert [fs.read_bytes(f"{top}/a/b/f") for _ in range(3)] == [version] * 3
        changer.rmtree(f"{top}/a") if version == b"2" else changer.rename(f"{top}/a", f"{top}/{version[0]}")
        assert not fs.exists(f"{top}/a/b/f")


def test_replacing_is_atomic_and_keeps_the_mode(fs, other, top):
    path = f"{top}/settings"
    fs.write_bytes(path, b"old")
    fs.chmod(path, 0o640)
    with pytest.raises(KeyError), fs.replacing(path) as file:  # noqa: PT012
        file.write(b"half")
        raise KeyError
    with fs.replacing(path) as file:
        file.write(b"new")
        file.flush()
        assert other.read_bytes(path) == b"old"
    assert (other.read_bytes(path), stat.S_IMODE(other.stat(path).st_mode)) == (b"new", 0o640)
    with pytest.raises(FileExistsError), fs.replacing(path, overwrite=False):
        pass
    assert other.listdir(top) == ["settings"]


def test_of_many_conditional_writers_exactly_one_wins(served, other, top):
    path, ready = f"{top}/counter", threading.Barrier(6)
    other.write_bytes(path, b"0")
    version = other.version(path)

    def write(number):
        with wormfs.connect(config=served.config) as fs:
            try:
                with fs.replacing(path, if_match=version) as file:
                    file.write(b"%d" % number)
                    ready.wait(30)
            except wormfs.FileChangedError:
                return None
            return b"%d" % number

    with ThreadPoolExecutor(6) as threads:
        assert list(filter(None, threads.map(write, range(1, 7)))) == [other.read_bytes(path)]
    with pytest.raises(wormfs.FileChangedError):
        other.remove(path, if_match=version)
    other.remove(path, if_match=other.version(path))
    assert other.listdir(top) == []


def test_threads_share_a_connection_and_a_file(fs, other, top):
    def work(number):
        for count in range(20):
            fs.write_bytes(f"{top}/{number}-{count}", b"%d" % count * 999)
            assert fs.read_bytes(f"{top}/{number}-{count}") == b"%d" % count * 999
            log.write(b"%d %02d\n" % (number, count))

    with fs.open(f"{top}/log", "wb", 0) as log, ThreadPoolExecutor(8) as threads:
        list(threads.map(work, range(8)))
    lines = other.read_bytes(f"{top}/log").splitlines()
    assert sorted(lines) == [b"%d %02d" % (number, count) for number in range(8) for count in range(20)]


def test_two_clients_append_to_one_file(fs, other, top):
    with fs.open(f"{top}/log", "ab", 0) as one, other.open(f"{top}/log", "ab", 0) as two:
        for _ in range(5):
            one.write(b"a")
            two.write(b"b")
        assert two.tell() == 10
    assert fs.read_bytes(f"{top}/log") == b"ab" * 5


def test_trees_are_copied_in_and_out_with_their_attributes(fs, top, tmp_path):
    (tmp_path / "in/deep").mkdir(parents=True)
    (tmp_path / "in/deep/f").write_bytes(b"x" * 100_000)
    (tmp_path / "in/link").symlink_to("deep/f")
    os.utime(tmp_path / "in/deep/f", ns=(1, 1_234_567_890))
    fs.upload(tmp_path / "in", f"{top}/one")
    fs.copytree(f"{top}/one", f"{top}/two")
    fs.copyfile(f"{top}/two/link", f"{top}/two/copy")
    assert list(fs.walk(f"{top}/two")) == [
        (f"{top}/two", ["deep"], ["copy", "link"]),
        (f"{top}/two/deep", [], ["f"]),
    ]
    fs.download(f"{top}/two", tmp_path / "out")
    assert (tmp_path / "out/link").stat().st_mtime_ns == 1_234_567_890
    assert (tmp_path / "out/copy").read_bytes() == b"x" * 100_000
    with pytest.raises(OSError, match="into itself"):
        fs.copytree(f"{top}/one", f"{top}/one/deep/again")


def test_attributes_and_links(fs, other, top):
    path = f"{top}/f"
    fs.write_bytes(path, b"x")
    fs.link(path, f"{top}/second")
    fs.chown(path, 5, -1)
    fs.utime(path, ns=(-5, 10**18))
    fs.setxattr(path, "user.a", b"1")
    fs.setxattr(path, "user.b", b"2")
    fs.removexattr(path, "user.a")
    found = other.stat(f"{top}/second")
    assert (found.st_uid, found.st_gid, found.st_nlink) == (5, 0, 2)
    assert (found.st_atime_ns, found.st_mtime_ns, found.st_mtime) == (-5, 10**18, 1e9)
    assert (other.listxattr(path), other.getxattr(path, "user.b")) == (["user.b"], b"2")
    assert 0 < fs.disk_usage().free < fs.disk_usage().total


def test_forgotten_files_are_closed_also_by_a_collection_in_the_loops_thread(served, other, top):
    async def collect():
        gc.collect()

    with wormfs.connect(config=served.config) as fs:
        gc.disable()
        try:
            circle = [fs.open(f"{top}/collected", "w")]
            circle[0].write("buffered")
            circle.append(circle)
            del circle
            fs._call(collect)
        finally:
            gc.enable()
        for each in threading.enumerate():
            if each.name == "wormfs-close":
                each.join()
        left_open = fs.open(f"{top}/open", "wb")
        left_open.write(b"buffered")
    assert left_open.closed
    assert [other.read_bytes(f"{top}/{name}") for name in ("collected", "open")] == [b"buffered"] * 2
    with pytest.raises(ValueError, match="closed"):
        fs.stat("/")


async def test_a_cancelled_or_exiting_block_keeps_what_it_wrote(served, top):
    data = b"x" * (5 << 20)
    with trio.CancelScope() as scope:
        async with wormfs.connect_async(config=served.config) as fs:
            file = await fs.open(f"{top}/kept", "wb")
            await file.write(data)
            scope.cancel()
            await trio.sleep_forever()
    async with wormfs.connect_async(config=served.config) as fs:
        assert len(await fs.read_bytes(f"{top}/kept")) == len(data)
    with pytest.raises(SystemExit):
        async with wormfs.connect_async(config=served.config):
            raise SystemExit


async def test_the_async_face(served, top):
    async with wormfs.connect_async(config=served.config) as fs:
        async with trio.open_nursery() as nursery:
            for number in range(20):
                nursery.start_soon(fs.write_bytes, f"{top}/{number:02}", b"x" * number * 10_000)
        async with fs.replacing(f"{top}/00") as file:
            await file.write(b"hello")
        async with await fs.open(f"{top}/00", "r+b") as file:
            assert (await file.seek(-2, os.SEEK_END), await file.read()) == (3, b"lo")
        sizes = [entry.stat().st_size async for entry in fs.scandir(top)]
        assert sizes == [5, *range(10_000, 200_000, 10_000)]
        with pytest.raises(FileNotFoundError):
            await fs.stat(f"{top}/none")
    with pytest.raises(KeyError):  # not within an ExceptionGroup
        async with wormfs.connect_async(config=served.config):
            raise KeyError


async def test_a_node_hears_of_idle_files_so_that_it_keeps_them_open(served, top, monkeypatch):
    monkeypatch.setattr(remote, "KEEP_ALIVE_S", 0.01)
    used, read = trio.Event(), remote.RemoteBackend.read
    monkeypatch.setattr(remote.RemoteBackend, "read", lambda *asked: used.set() or read(*asked))
    async with (
        wormfs.connect_async(config=served.config, direct=False) as fs,
        await fs.open(f"{top}/f", "wb") as file,
    ):
        with trio.fail_after(10):
            await used.wait()
        assert await file.write(b"late") == 4


def test_a_process_has_one_identity_at_a_time(served, tmp_path):
    (tmp_path / "client.yaml").write_text(f"cluster: [{served.addresses}]\nidentity: {tmp_path}/none")
    before = credentials.own()
    with wormfs.connect(config=served.config) as fs:
        with pytest.raises(OSError, match="another identity"):
            wormfs.connect(config=tmp_path / "client.yaml")
        assert fs.isdir("/")
    assert credentials.own() is before


def test_write_bytes_refuses_text_before_it_truncates(other, top):
    other.write_bytes(f"{top}/f", b"kept")
    with pytest.raises(TypeError):
        other.write_bytes(f"{top}/f", "text")
    assert other.read_bytes(f"{top}/f") == b"kept"
