"""The admin process loads modules late, but never those of another release."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.process
PROGRAM = """
import os, sys, wormfs
from wormfs.web.lazy_imports import load_on_first_use

wormfs.__file__ = sys.argv[1]
load_on_first_use()
import tomllib
import wave
from wormfs.core.backoff import Backoff
print("tomllib" in sys.modules, tomllib.loads("a = 1"))
open(sys.argv[1] + ".new", "w").close()
os.rename(sys.argv[1] + ".new", sys.argv[1])
print(wave.Error.__name__)
try:
    Backoff()
except wormfs.core.errors.UnavailableError as error:
    print(error.message)
"""


def test_modules_load_at_their_first_use_until_the_installation_is_replaced(tmp_path):
    (installed := tmp_path / "__init__.py").touch()
    assert subprocess.check_output([sys.executable, "-c", PROGRAM, installed], text=True).splitlines() == [
        "False {'a': 1}",
        "Error",
        "the installation of WormFS was replaced or is unreadable: restart wormfs-node",
    ]
