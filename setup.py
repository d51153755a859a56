"""Builds the compiled extensions. Everything else about the package is in pyproject.toml."""

import shlex
import subprocess

from setuptools import Extension, setup


def fuse_flags() -> list[str]:
    """The compiler's flags for the headers of libfuse. The extension loads the library at run time."""
    try:
        return shlex.split(subprocess.check_output(["pkg-config", "--cflags", "fuse3"], text=True))
    except (OSError, subprocess.CalledProcessError):
        raise SystemExit(
            "the headers of libfuse 3 are missing: install libfuse3-dev and pkg-config"
        ) from None


setup(
    ext_modules=[
        Extension(
            "fuse_client.native.requests",
            ["fuse_client/native/requests.c", "fuse_client/native/replies.c"],
            extra_compile_args=fuse_flags(),
        ),
        Extension("wormfs.rpc.native_records", ["wormfs/rpc/native_records.c"]),
    ]
)
