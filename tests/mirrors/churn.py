"""Random changes of a tree. Each is one system call, so each leaves a state that a mirror may show."""

import os
import stat
from contextlib import suppress
from pathlib import Path
from random import Random

from tests.cluster.trees import describe

_NAMES = "abcde"
_PAGE = 4096


def without_times(top):
    """`describe` for comparisons with another file system."""
    return {path: (*each[:3], *each[4:]) for path, each in describe(top).items()}


def _write(path, offset, data):
    file = os.open(path, os.O_WRONLY)
    try:
        assert os.pwrite(file, data, offset) == len(data)
    finally:
        os.close(file)


class Churn:
    """Tries each change on a local `model` first, and repeats those that work in `top`."""

    def __init__(self, top: Path, model: Path, seed: int):
        self._top, self.model, self._random = top, model, Random(seed)
        for each in (top, model):
            each.mkdir()

    def step(self):
        while True:
            with suppress(OSError, IndexError):
                change = self._choose()
                change(self.model)
                break
        change(self._top)

    def _choose(self):
        random = self._random
        modes = {each.relative_to(self.model): each.lstat().st_mode for each in sorted(self.model.rglob("*"))}
        folders = [each for each, mode in modes.items() if stat.S_ISDIR(mode)]
        files = [each for each, mode in modes.items() if stat.S_ISREG(mode)]
        new = random.choice([Path(), *folders]) / random.choice(_NAMES)
        kind = random.choice(
            ["mkdir", "create", "create", "link", "symlink"] * (len(modes) < 40)
            + ["write"] * 5
            + ["move", "move directory"] * 2
            + ["truncate", "unlink", "rmdir", "xattr", "chmod", "chown"]
        )
        if kind in ("mkdir", "create", "symlink"):
            return {
                "mkdir": lambda top: (top / new).mkdir(),
                "create": lambda top: os.mknod(top / new, stat.S_IFREG | 0o644),
                "symlink": lambda top: (top / new).symlink_to("nowhere"),
            }[kind]
        among = {"move": modes, "unlink": modes, "move directory": folders, "rmdir": folders}
        among |= dict.fromkeys(("xattr", "chmod", "chown"), files + folders)
        old = random.choice([*among.get(kind, files)])
        offset = _PAGE * random.randrange(random.choice((2, 60, 1500)))
        length = _PAGE * random.randint(1, 8)  # the kernel splits a write that ends within a page
        data, number = (
            bytes(length) if random.random() < 0.1 else random.randbytes(length),
            random.randrange(8),
        )
        return {
            "link": lambda top: os.link(top / old, top / new),
            "write": lambda top: _write(top / old, offset, data),
            "truncate": lambda top: os.truncate(top / old, offset + number),
            "move": lambda top: os.rename(top / old, top / new),
            "move directory": lambda top: os.rename(top / old, top / new),
            "unlink": lambda top: (top / old).unlink(),
            "rmdir": lambda top: (top / old).rmdir(),
            "xattr": lambda top: (
                os.setxattr(top / old, f"user.{number % 2}", data[:number])
                if number > 1
                else os.removexattr(top / old, f"user.{number}")
            ),
            "chmod": lambda top: (top / old).chmod(0o700 | number),
            "chown": lambda top: os.chown(top / old, number, number),
        }[kind]
