"""Exit codes and one-line errors of the command line, without a cluster."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.clusters.harness import WORMFS
from wormfs.cli import main as main_module
from wormfs.cli.commands import COMMANDS, module_of
from wormfs.cli.main import build_parser, main
from wormfs.core.errors import ConfigError, DataLossError, UnavailableError

_COMMANDS = (
    "mount", "umount", "put", "get", "ls", "stat", "rm", "mkdir", "mv", "status", "locate", "fsck", "dev",
)  # fmt: skip


@pytest.mark.parametrize("command", _COMMANDS)
def test_each_command_has_help(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main([command, "--help"])
    assert ended.value.code == 0
    assert command in capsys.readouterr().out


@pytest.mark.parametrize(
    "arguments",
    [
        ["nonsense"],
        ["ls", "--nonsense"],
        ["dev", "up"],
        ["dev", "up", "--dir", "/x", "--policy", "4"],
        ["dev", "up", "--dir", "/x", "--nodes", "0"],
        ["mkdir", "-m", "9", "/x"],
    ],
)
def test_wrong_usage_is_one_line_and_code_2(arguments: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main(arguments)
    assert ended.value.code == 2
    error = capsys.readouterr().err
    assert error.startswith("wormfs: ")
    assert error.count("\n") == 1


def test_without_a_command_the_commands_are_shown(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main([])
    assert ended.value.code == 2
    shown = capsys.readouterr().out
    assert all(f"\n  {name} " in shown for name in COMMANDS)
    assert max(map(len, shown.splitlines())) <= 105


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        (["stauts"], "wormfs: no command stauts; did you mean status? (see wormfs --help)\n"),
        (
            ["--cluster", "a:1", "ls"],
            "wormfs: --cluster belongs after the command, as in: wormfs status --cluster ... "
            "(see wormfs --help)\n",
        ),
        (["members", "lsit"], "wormfs: no action lsit; did you mean list? (see wormfs members --help)\n"),
        (
            ["mount", "--log-level", "loud", "/x"],
            "wormfs: argument --log-level: no choice loud; there are debug, info, warning, error "
            "(see wormfs mount --help)\n",
        ),
    ],
)
def test_what_was_mistyped_is_guessed(
    arguments: list[str], text: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit):
        main(arguments)
    assert capsys.readouterr().err == text


def test_help_is_a_command_too(capsys: pytest.CaptureFixture[str]) -> None:
    for arguments in (["help", "ls"], ["ls", "--help"]):
        with pytest.raises(SystemExit) as ended:
            main(arguments)
        assert ended.value.code == 0
        assert capsys.readouterr().out.startswith("usage: wormfs ls ")


@pytest.mark.process
@pytest.mark.parametrize("arguments", [["--help"], ["--version"], [], ["stauts"]])
def test_help_and_version_import_no_command(arguments: list[str]) -> None:
    """Importing all command modules takes most of a second."""
    script = (
        "import sys\nfrom wormfs.cli.main import main\ntry: main(sys.argv[1:])\nexcept SystemExit: pass\n"
        "print(*{'trio', 'grpc', 'google.protobuf', 'yaml', 'rich'}.intersection(sys.modules))"
    )
    done = subprocess.run(
        [sys.executable, "-c", script, *arguments], capture_output=True, text=True, check=True, timeout=60
    )
    assert done.stdout.splitlines()[-1] == ""


def test_every_command_is_in_its_module() -> None:
    """The parsers and the table of commands, from which the help is made, must agree."""
    whole = build_parser()
    for name in COMMANDS:
        assert module_of(name).add_parsers
        with pytest.raises(SystemExit) as ended:
            whole.parse_args([name, "--help"])
        assert ended.value.code == 0


def _run_raising(error: BaseException, monkeypatch: pytest.MonkeyPatch) -> int:
    def parse(called: str) -> object:
        parser = build_parser()

        def run(arguments: object) -> int:
            raise error

        parser.set_defaults(run=run)
        parsed = parser.parse_args(["status"])
        parsed.run = run
        parser.parse_args = lambda arguments=None: parsed  # type: ignore[method-assign,assignment]
        return parser

    monkeypatch.setattr(main_module, "build_parser", parse)
    return main(["status"])


@pytest.mark.parametrize(
    ("error", "code", "text"),
    [
        (
            ConfigError("a.yaml:1: wrong\na.yaml:2: too"),
            2,
            "wormfs: a.yaml:1: wrong\nwormfs: a.yaml:2: too\n",
        ),
        (UnavailableError("nobody answers"), 3, "wormfs: nobody answers\n"),
        (ExceptionGroup("x", [ExceptionGroup("y", [DataLossError("lost")])]), 1, "wormfs: lost\n"),
        (FileNotFoundError(2, "No such file", "/x"), 1, "wormfs: /x: No such file\n"),
        (KeyboardInterrupt(), 130, "wormfs: interrupted\n"),
        (BaseExceptionGroup("x", [KeyboardInterrupt()]), 130, "wormfs: interrupted\n"),
    ],
)
def test_errors_are_lines_and_codes(
    error: BaseException,
    code: int,
    text: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert _run_raising(error, monkeypatch) == code
    assert capsys.readouterr().err == text


def test_a_bug_is_one_line_too(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.delenv("WORMFS_DEBUG", raising=False)
    assert _run_raising(ZeroDivisionError("a\nb"), monkeypatch) == 1
    error = capsys.readouterr().err
    assert error.count("\n") == 1
    assert "ZeroDivisionError: a b" in error


_TERMINATED = """
import os, signal, sys, time, trio
from wormfs.cli import main

class Idle(trio.abc.Instrument):
    def before_io_wait(self, timeout):
        if timeout > 100:
            trio.lowlevel.remove_instrument(self)
            signal.setitimer(signal.ITIMER_REAL, 0.05)

async def wait():
    try:
        await {wait}
    finally:
        print("cleaned up")

signal.signal(signal.SIGALRM, lambda *_: os.kill(os.getpid(), signal.SIGTERM))
main._UNWIND_S = {unwind_s}
main._parse = lambda _: trio.run(wait, instruments=[Idle()])
sys.exit(main.main([]))
"""


@pytest.mark.process
@pytest.mark.parametrize("is_stuck", [False, True])
def test_sigterm_ends_a_command_that_waits(is_stuck: bool) -> None:
    wait = "trio.to_thread.run_sync(time.sleep, 999)" if is_stuck else "trio.sleep_forever()"
    command = [sys.executable, "-c", _TERMINATED.format(wait=wait, unwind_s=0.1 if is_stuck else 999)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    assert (done.returncode, done.stderr.splitlines()[0]) == (143, "wormfs: ended by SIGTERM")
    if not is_stuck:
        assert (done.stdout, done.stderr.count("\n")) == ("cleaned up\n", 1)


def _environment(tmp_path: Path) -> dict[str, str]:
    kept = {name: value for name, value in os.environ.items() if name != "WORMFS_CLUSTER"}
    return kept | {"HOME": str(tmp_path), "XDG_CONFIG_HOME": str(tmp_path)}


@pytest.fixture
def run(tmp_path: Path) -> Callable[..., subprocess.CompletedProcess[str]]:
    def start(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-m", "wormfs.cli.main", *arguments]
        return subprocess.run(
            command, capture_output=True, text=True, check=False, timeout=60, env=_environment(tmp_path)
        )

    return start


@pytest.mark.process
@pytest.mark.parametrize("command", [["ls"], ["status"], ["fsck"], ["get", "/a", "b"], ["locate", "/a"]])
def test_no_cluster_named_is_said_with_what_to_do(
    command: list[str], run: Callable[..., subprocess.CompletedProcess[str]]
) -> None:
    done = run(*command)
    assert done.returncode == 2
    assert "--cluster" in done.stderr
    assert done.stderr.count("\n") == 1


@pytest.mark.process
def test_a_cluster_that_is_not_there_is_code_3(
    run: Callable[..., subprocess.CompletedProcess[str]],
) -> None:
    done = run("ls", "--cluster", "127.0.0.1:1")
    assert done.returncode == 3, done.stderr
    assert done.stderr.startswith("wormfs: ")
    assert done.stderr.count("\n") == 1


@pytest.mark.process
def test_a_closed_pipe_leaves_no_traceback(tmp_path: Path) -> None:
    reading, writing = os.pipe()
    os.close(reading)
    with os.fdopen(writing, "wb") as closed:
        done = subprocess.run(
            [sys.executable, "-m", "wormfs.cli.main", "--help"],
            stdout=closed,
            stderr=subprocess.PIPE,
            check=False,
            timeout=60,
            env=_environment(tmp_path),
        )
    assert b"Traceback" not in done.stderr


@pytest.mark.process
def test_closed_standard_streams_are_no_traceback(tmp_path: Path) -> None:
    shell = 'exec "$0" -m wormfs.cli.main "$@" <&- >&-'
    command = ["/bin/sh", "-c", shell, sys.executable, "ls", "--cluster", "127.0.0.1:1"]
    done = subprocess.run(
        command, stderr=subprocess.PIPE, check=False, timeout=60, env=_environment(tmp_path)
    )
    assert done.returncode == 3
    assert done.stderr.count(b"\n") == 1


def test_a_policy_that_cannot_be_makes_no_folder(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main(["dev", "up", "--dir", str(tmp_path / "c"), "--policy", "30+3"])
    assert ended.value.code == 2
    assert "at most 32" in capsys.readouterr().err
    assert not (tmp_path / "c").exists()


def test_stop_makes_no_folder(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["dev", "stop", "--dir", str(tmp_path / "c"), "--node", "1"]) == 1
    assert "holds no dev cluster" in capsys.readouterr().err
    assert not (tmp_path / "c").exists()


@pytest.mark.process
def test_output_to_a_full_disk_is_one_line_of_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    with open("/dev/full", "wb") as full:
        done = subprocess.run(
            [WORMFS, "--version"], stdout=full, stderr=subprocess.PIPE, timeout=60, check=False
        )
    assert (done.returncode, done.stderr) == (1, b"wormfs: No space left on device\n")


@pytest.mark.process
@pytest.mark.parametrize("limit", ["-1", "nan", "3 parsecs"])
def test_a_wrong_limit_of_a_quota_gets_an_example(limit: str) -> None:
    done = subprocess.run(
        [WORMFS, "quota", "set", "/", f"--bytes={limit}"], capture_output=True, timeout=60, check=False
    )
    assert done.returncode == 2
    assert b"such as 500GiB" in done.stderr
