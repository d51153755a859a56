"""Decides what this machine can build. Everything else about the package is in pyproject.toml.

The library, the commands and the node need no compiler, but the node's page checksums do. The mount needs
one, and the headers of libfuse 3.
"""

import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from pathlib import Path

from setuptools import Extension, setup


def can_compile() -> bool:
    """Whether there are a C compiler and Python's headers."""
    compiler = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")[0]
    return bool(shutil.which(compiler)) and Path(sysconfig.get_path("include"), "Python.h").exists()


def fuse_flags() -> list[str] | None:
    """The compiler's flags for the headers of libfuse; None without them.

    The library is loaded at run time.
    """
    try:
        return shlex.split(subprocess.check_output(["pkg-config", "--cflags", "fuse3"], text=True))
    except OSError, subprocess.CalledProcessError:
        return None


settings = tomllib.loads(Path(__file__).with_name("pyproject.toml").read_text(encoding="utf-8"))
requirements, extensions = settings["dependency-groups"]["runtime"], []
if can_compile():
    extensions.append(Extension("wormfs.rpc.native_records", ["wormfs/rpc/native_records.c"]))
    sources = sorted(map(str, Path("wormfs/native").glob("*.c")))
    hidden = ["-fvisibility=hidden"]  # its names are short, and another library may have them
    extensions.append(Extension("wormfs.native.library", sources, extra_compile_args=hidden))
    extensions.append(Extension("wormfs.metadata.native_pages", ["wormfs/metadata/native_pages.c"]))
if can_compile() and (flags := fuse_flags()) is not None:
    sources = [f"fuse_client/native/{name}.c" for name in ("requests", "receiver", "replies", "journal")]
    extensions.append(Extension("fuse_client.native.requests", sources, extra_compile_args=flags))
    requirements += settings["project"]["optional-dependencies"]["mount"]
else:
    print(
        "wormfs: building without the mount: it needs a C compiler, pkg-config and libfuse3-dev",
        file=sys.stderr,
    )

setup(install_requires=requirements, ext_modules=extensions)
