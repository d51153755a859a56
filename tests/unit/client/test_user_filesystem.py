"""What ordinary users may do without a mount: the answers are those of the kernel for a local file system."""

import errno
import json
import os
import shutil
import stat
import subprocess
import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random
from typing import Any

import pytest
import trio

from tests.unit.client.masters import masters
from wormfs.client.filesystem import FileSystem
from wormfs.client.user_filesystem import Reached, UserFileSystem
from wormfs.core.auth.permissions import User
from wormfs.core.errors import AccessDeniedError, NotFoundError, WormError
from wormfs.core.limits import ROOT_INODE

pytestmark = [
    pytest.mark.timeout(120),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user"),
]
USERS = (
    User(21001, 21001, frozenset((21001, 21500))),
    User(21002, 21002, frozenset((21002, 21500))),
    User(21003, 21003, frozenset((21003,))),
)
OWNERS = (0, 21001, 21002)
GROUPS = (0, 21001, 21002, 21500)
MODES = (
    0o777,
    0o755,
    0o700,
    0o1777,
    0o2775,
    0o770,
    0o711,
    0o733,
    0o666,
    0o640,
    0o600,
    0o604,
    0o060,
    0o4755,
    0o2755,
)
NAMES = ("a", "b", "c")

KERNEL = """
import json, os, sys
def call(name, *arguments):
    if name == "open":
        os.close(os.open(*arguments))
    elif name == "utime":
        os.utime(arguments[0], None if arguments[1] else (1, 1))
    elif name == "setxattr":
        os.setxattr(arguments[0], arguments[1], b"v")
    else:
        getattr(os, name)(*arguments)
os.umask(0)
for line in sys.stdin:
    try:
        call(*json.loads(line))
        print(0, flush=True)
    except OSError as error:
        print(error.errno, flush=True)
"""


class Kernel:
    """Processes of the users, working in a directory of a local file system."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._processes = [
            subprocess.Popen(
                [sys.executable, "-c", KERNEL],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                cwd="/",
                user=user.uid,
                group=user.gid,
                extra_groups=sorted(user.groups),
            )
            for user in USERS
        ]

    def call(self, user: int, name: str, *arguments: Any) -> int:
        """Do an operation as a user; returns the errno, or 0."""
        process = self._processes[user]
        assert process.stdin is not None
        assert process.stdout is not None
        placed = [str(self._folder) + each if str(each).startswith("/") else each for each in arguments]
        process.stdin.write(json.dumps([name, *placed]) + "\n")
        process.stdin.flush()
        return int(process.stdout.readline())

    def end(self) -> None:
        """End the processes."""
        for process in self._processes:
            with process:
                assert process.stdin is not None
                process.stdin.close()


@contextmanager
def kernel() -> Iterator[tuple[Kernel, Path]]:
    folder = Path(tempfile.mkdtemp(prefix="wormfs-users-"))
    folder.chmod(0o777)
    made = Kernel(folder)
    try:
        yield made, folder
    finally:
        made.end()
        shutil.rmtree(folder)


class Ours:
    """The same operations on WormFS, by path."""

    def __init__(self, filesystem: FileSystem) -> None:
        self._views = [UserFileSystem(filesystem, user, Reached()) for user in USERS]
        self._all = filesystem

    async def call(self, user: int, name: str, *arguments: Any) -> int:
        """As Kernel.call."""
        operation: Callable[..., Awaitable[object]] = getattr(self, f"_{name}")
        try:
            await operation(self._views[user], *arguments)
        except WormError as error:
            return error.errno
        return 0

    async def _place(self, fs: UserFileSystem, path: str) -> tuple[int, bytes]:
        above, _, name = path.rpartition("/")
        inode = (await fs.resolve(above.encode())).attributes.inode
        with suppress(NotFoundError):
            await fs.lookup(inode, name.encode())  # the kernel goes through one path after the other
        return inode, name.encode()

    async def _inode(self, fs: UserFileSystem, path: str) -> int:
        return (await fs.resolve(path.encode())).attributes.inode

    async def _stat(self, fs: UserFileSystem, path: str) -> None:
        await fs.getattr(await self._inode(fs, path))

    async def _open(self, fs: UserFileSystem, path: str, flags: int, mode: int = 0) -> None:
        if flags & os.O_CREAT:
            _, handle = await fs.create(*await self._place(fs, path), mode, 0, 0, flags)
        else:
            handle = await fs.open(await self._inode(fs, path), flags)
        await self._all.release(handle)

    async def _mkdir(self, fs: UserFileSystem, path: str, mode: int) -> None:
        await fs.make_node(*await self._place(fs, path), stat.S_IFDIR | mode, 0, 0)

    async def _unlink(self, fs: UserFileSystem, path: str) -> None:
        await fs.unlink(*await self._place(fs, path))

    async def _rmdir(self, fs: UserFileSystem, path: str) -> None:
        await fs.rmdir(*await self._place(fs, path))

    async def _rename(self, fs: UserFileSystem, old: str, new: str) -> None:
        await fs.rename(*await self._place(fs, old), *await self._place(fs, new), 0)

    async def _link(self, fs: UserFileSystem, old: str, new: str) -> None:
        await fs.link(await self._inode(fs, old), *await self._place(fs, new))

    async def _chmod(self, fs: UserFileSystem, path: str, mode: int) -> None:
        await fs.setattr(await self._inode(fs, path), mode=mode)

    async def _chown(self, fs: UserFileSystem, path: str, uid: int, gid: int) -> None:
        inode = await self._inode(fs, path)
        await fs.setattr(inode, uid=None if uid < 0 else uid, gid=None if gid < 0 else gid)

    async def _utime(self, fs: UserFileSystem, path: str, now: bool) -> None:
        await fs.setattr(await self._inode(fs, path), touch=now, atime_ns=1, mtime_ns=1)

    async def _truncate(self, fs: UserFileSystem, path: str, size_bytes: int) -> None:
        await fs.setattr(await self._inode(fs, path), size_bytes=size_bytes)

    async def _setxattr(self, fs: UserFileSystem, path: str, name: str) -> None:
        await fs.setxattr(await self._inode(fs, path), name.encode(), b"v")


def operation(random: Random, path: Callable[[], str]) -> tuple[Any, ...]:
    """A random operation of an ordinary user."""
    mode = random.choice(MODES)
    return random.choice(
        (
            ("stat", path()),
            ("open", path(), os.O_RDONLY),
            ("open", path(), random.choice((os.O_WRONLY, os.O_RDWR, os.O_WRONLY | os.O_TRUNC))),
            ("open", path(), os.O_RDONLY | os.O_NOATIME),
            ("open", path(), os.O_CREAT | os.O_WRONLY | random.choice((0, os.O_EXCL)), mode & 0o777),
            ("mkdir", path(), mode & 0o777),
            ("unlink", path()),
            ("rmdir", path()),
            ("rename", path(), path()),
            ("link", path(), path()),
            ("chmod", path(), mode),
            ("chown", path(), random.choice((-1, *OWNERS)), random.choice((-1, *GROUPS))),
            ("utime", path(), random.random() < 0.5),
            ("truncate", path(), 5),
            ("setxattr", path(), random.choice(("user.a", "trusted.a"))),
        )
    )


@pytest.mark.process
async def test_random_operations_are_allowed_as_by_the_kernel(
    tmp_path: Path, rounds: Callable[[int, int], int]
) -> None:
    steps, random = rounds(1200, 10_000), Random(int(os.environ.get("SEED", "14")))

    def path() -> str:
        return "".join(f"/{random.choice(NAMES)}" for _ in range(random.choice((1, 2, 2, 3))))

    async with masters(tmp_path) as made, made.mount("one") as one:
        with kernel() as (theirs, folder):
            ours = Ours(one.fs)
            await one.fs.setattr(ROOT_INODE, mode=0o777, uid=0, gid=0)
            refused = 0
            for step in range(steps):
                if step % 4 == 0:  # root changes owners and modes, or else users are soon locked out
                    where, owner = path(), (random.choice(OWNERS), random.choice(GROUPS))
                    mode = random.choice(MODES)
                    try:
                        found = (await one.fs.resolve(where.encode())).attributes
                    except WormError:
                        continue
                    await one.fs.setattr(found.inode, uid=owner[0], gid=owner[1])
                    await one.fs.setattr(found.inode, mode=mode)
                    os.chown(f"{folder}{where}", *owner)
                    os.chmod(f"{folder}{where}", mode)
                    continue
                user, asked = random.randrange(len(USERS)), operation(random, path)
                expected = theirs.call(user, *asked)
                answered = await ours.call(user, *asked)
                if asked[0] == "rename" and expected in (errno.EINVAL, errno.ENOTEMPTY):
                    assert answered != 0  # the kernel looks for circles before permissions
                    continue
                if asked[:1] == ("open",) and answered == errno.EISDIR and not asked[2] & os.O_ACCMODE:
                    continue  # directories are listed, not opened
                assert answered == expected, (step, USERS[user], asked)
                refused += expected in (errno.EACCES, errno.EPERM)
            assert refused > steps // 10
            await compare(one.fs, folder)


async def compare(fs: FileSystem, folder: Path) -> None:
    """Both trees have the same names, owners and modes."""
    for where, directories, files in os.walk(folder):
        for name in (*directories, *files):
            path = Path(where, name)
            theirs = os.lstat(path)
            ours = (await fs.resolve(bytes(path.relative_to(folder)))).attributes
            assert (ours.mode, ours.uid, ours.gid) == (theirs.st_mode, theirs.st_uid, theirs.st_gid), path


async def test_an_inode_must_be_reached_by_name(tmp_path: Path) -> None:
    async with masters(tmp_path) as made, made.mount("one") as one:
        hidden = (await one.fs.make_node(ROOT_INODE, b"d", stat.S_IFDIR | 0o700, 0, 0)).attributes.inode
        file = (await one.fs.make_node(hidden, b"f", stat.S_IFREG | 0o644, 0, 0)).attributes.inode
        user = UserFileSystem(one.fs, USERS[0], Reached())
        for attempt in (user.getattr(file), user.open(file, os.O_RDONLY), user.lookup(hidden, b"f")):
            with pytest.raises(AccessDeniedError):
                await attempt
        assert (await user.lookup(ROOT_INODE, b"d")).attributes.inode == hidden
        with trio.fail_after(10), pytest.raises(AccessDeniedError):
            await user.lookup(hidden, b"f")
