"""Shell completion: the generated scripts, tried in a real bash."""

import subprocess
from pathlib import Path

import pytest

from wormfs.cli.completion import bash_script, fish_script, levels, zsh_script
from wormfs.cli.main import build_parser

_TRY = """
source "$1"; shift
COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1))
_wormfs
echo "${COMPREPLY[*]}"
"""


@pytest.fixture(scope="module")
def script(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("completion") / "wormfs.bash"
    path.write_text(bash_script(list(levels(build_parser()))), encoding="utf-8")
    return path


@pytest.mark.process
@pytest.mark.parametrize(
    ("typed", "completed"),
    [
        (["st"], "stat status"),
        (["members", ""], "list remove add"),
        (["dev", "up", "--engine", ""], "embedded etcd"),
        (["status", "--js"], "--json"),
        (["ls", "/photos", "--clu"], "--cluster"),
        (["put", "a"], ""),  # bash then completes file names
    ],
)
def test_bash_completes(script: Path, typed: list[str], completed: str) -> None:
    done = subprocess.run(
        ["bash", "-c", _TRY, "bash", script, "wormfs", *typed],
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
    )
    assert done.stderr == ""
    if typed == ["members", ""]:  # the list may have more commands
        assert set(completed.split()) <= set(done.stdout.split())
    else:
        assert done.stdout.strip() == completed


def test_the_other_shells_know_the_same_words() -> None:
    found = list(levels(build_parser()))
    for made in (zsh_script(found), fish_script(found)):
        assert "/dev/up" in made
        assert "embedded" in made
        assert "etcd's" not in made  # quotes in help texts must not end a string of the shell script
