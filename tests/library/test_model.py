"""Random calls give the same results and the same errors as Python's own functions on a local directory."""

import errno
import os
import shutil
import stat
from random import Random

import pytest

pytestmark = pytest.mark.cluster
NAMES = ("a", "b", "c")
SIZES = (0, 10, 5000, 70_000, 200_000)


class Local:
    """The library's methods, by the standard library."""

    open = staticmethod(open)
    rmtree = staticmethod(shutil.rmtree)

    def __getattr__(self, name):
        return getattr(os, name)


def summary(found):
    is_file = stat.S_ISREG(found.st_mode)
    return found.st_mode, (found.st_size, found.st_nlink) if is_file else None


def use_file(fs, path, random):
    mode, told = random.choice(("rb", "wb", "ab", "xb", "r+b", "w+b", "a+b")), []
    with fs.open(path, mode, random.choice((0, -1, 100))) as file:
        for _ in range(4):
            step, size = random.randrange(5), random.choice(SIZES)
            if step == 0 and file.writable():
                told.append(file.write(random.randbytes(size)))
            elif step == 1 and file.readable():
                told.append(hash(file.read(size)))
            elif step == 2:
                told.append(file.seek(size, random.choice((os.SEEK_SET, os.SEEK_END))))
            elif step == 3 and file.writable():
                told.append(file.truncate(size))
            elif step == 4 and file.readable():
                buffer = bytearray(size)
                told.append((file.readinto(buffer), hash(bytes(buffer))))
    return told


def act(fs, top, seed):
    random = Random(seed)

    def path():
        return "/".join([top, *random.choices(NAMES, k=random.choice((1, 1, 2, 2, 3)))])

    def write():
        with fs.open(path(), "wb") as file:
            return file.write(random.randbytes(random.choice(SIZES)))

    def read():
        with fs.open(path(), "rb") as file:
            return hash(file.read())

    actions = [
        write,
        read,
        lambda: use_file(fs, path(), random),
        lambda: use_file(fs, path(), random),
        lambda: fs.mkdir(path(), 0o750),
        lambda: fs.rmdir(path()),
        lambda: fs.remove(path()),
        lambda: fs.rename(path(), path()),
        lambda: fs.symlink("/".join(random.choices(NAMES, k=random.randint(1, 2))), path()),
        lambda: fs.readlink(path()),
        lambda: summary(fs.stat(path())),
        lambda: summary(fs.lstat(path())),
        lambda: summary(fs.stat(f"{path()}/../{random.choice(NAMES)}")),
        lambda: sorted(fs.listdir(path())),
        lambda: fs.chmod(path(), random.choice((0o700, 0o644))),
        lambda: fs.truncate(path(), random.choice(SIZES)),
    ]
    chosen = random.randrange(len(actions))
    try:
        return chosen, actions[chosen]()
    except OSError as error:
        assert (error.filename2 or error.filename).startswith(top)  # noqa: PT017 - errors are results here
        return chosen, type(error), errno.errorcode[error.errno]


@pytest.mark.parametrize("seed", range(3))
def test_random_calls_do_what_they_do_on_a_local_directory(fs, other, top, tmp_path, seed):
    successes = 0
    for number in range(seed * 1000, seed * 1000 + 500):
        # Now and then another client acts, so that stale caches would show.
        expected = act(Local(), str(tmp_path), number)
        assert act(other if number % 23 < 3 else fs, top, number) == expected, number
        successes += len(expected) == 2
    assert successes > 60
