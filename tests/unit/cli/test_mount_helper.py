"""How `mount.wormfs` and `umount.fuse.wormfs` translate the arguments of mount(8) and umount(8)."""

from collections.abc import Sequence

import pytest

from wormfs.cli import mount_helper


@pytest.fixture
def commands(monkeypatch: pytest.MonkeyPatch) -> list[list[str]]:
    """Records the `wormfs` commands that are run, and lets them succeed."""
    run: list[list[str]] = []

    def note(arguments: Sequence[str]) -> int:
        run.append(list(arguments))
        return 0

    monkeypatch.setattr(mount_helper, "run_command", note)
    monkeypatch.setattr(mount_helper, "update_user_table", lambda _source, _point: None)
    return run


def test_the_options_of_a_line_in_fstab(commands: list[list[str]]) -> None:
    options = "rw,nosuid,_netdev,nofail,x-systemd.automount,noatime,ro,wait=5,log-level=debug"
    assert mount_helper.mount(["a:1,b:1", "/mnt", "-o", options]) == 0
    flags = ["--flag", "nosuid", "--flag", "noatime", "--read-only", "--log-level", "debug", "--wait", "5"]
    assert commands == [["mount", "/mnt", "--cluster", "a:1,b:1", *flags]]


def test_an_selinux_context_may_have_commas(commands: list[list[str]]) -> None:
    context = 'context="system_u:object_r:nfs_t:s0:c1,c2"'
    assert mount_helper.mount(["wormfs", "/mnt", "-o", f"rw,{context},lazytime,nodev"]) == 0
    assert commands == [["mount", "/mnt", "--selinux", context, "--flag", "nodev", "--wait", "60"]]


def test_the_cluster_may_be_that_of_client_yaml(commands: list[list[str]]) -> None:
    assert mount_helper.mount(["wormfs", "/mnt", "-v", "-t", "wormfs"]) == 0
    assert commands == [["mount", "/mnt", "--wait", "60"]]


def test_a_line_may_choose_a_share(commands: list[list[str]]) -> None:
    assert mount_helper.mount(["wormfs", "/mnt", "-o", "share=photos"]) == 0
    assert commands == [["mount", "/mnt", "--share", "photos", "--wait", "60"]]


def test_a_mistyped_option_is_refused(commands: list[list[str]], capsys: pytest.CaptureFixture[str]) -> None:
    assert mount_helper.mount(["wormfs", "/mnt", "-o", "nosiud"]) == 1
    assert capsys.readouterr().err == "mount.wormfs: unknown option nosiud\n"
    assert mount_helper.mount(["wormfs", "/mnt", "-s", "-f", "-o", "nosiud"]) == 0
    assert commands == []


def test_umount_waits_for_what_is_written(commands: list[list[str]]) -> None:
    assert mount_helper.unmount(["/mnt", "-t", "fuse.wormfs"]) == 0
    assert commands == [["umount", "/mnt"]]
