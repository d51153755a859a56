"""What set-up does when something is missing, and how the node's unit is rated."""

import os
import platform
import shutil
import subprocess

import pytest

from tests.release.installed import ROOT


def run(*command, **variables):
    return subprocess.run(
        command, env=os.environ | variables, capture_output=True, text=True, timeout=120, check=False
    )


def write_etcd(path, version):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\necho 'etcd Version: {version}'\n")
    path.chmod(0o755)


def add_unsigned_release(mirror, release, version):
    package = mirror / release
    write_etcd(package / "usr/bin/etcd", version)
    control = f"Package: etcd-server\nVersion: {version}\nArchitecture: all\nMaintainer: x\nDescription: x\n"
    (package / "DEBIAN").mkdir(mode=0o755)
    (package / "DEBIAN/control").write_text(control)
    assert run("dpkg-deb", "--build", package).returncode == 0
    deb = mirror / f"{release}.deb"
    index = mirror / f"dists/{release}/main/binary-all/Packages"
    index.parent.mkdir(parents=True)
    digest = run("sha256sum", deb).stdout.split()[0]
    index.write_text(f"{control}Filename: {deb.name}\nSize: {deb.stat().st_size}\nSHA256: {digest}\n")
    own = index.parent.with_name(f"binary-{run('dpkg', '--print-architecture').stdout.strip()}")
    own.symlink_to("binary-all")


@pytest.mark.skipif(
    platform.freedesktop_os_release().get("VERSION_CODENAME") != "bookworm", reason="only for Debian 12"
)
@pytest.mark.parametrize(("before", "after"), [(None, "3.4.23"), ("3.5.9", "3.5.9")])
def test_an_unsigned_etcd_is_refused_and_the_fallback_replaces_no_newer_one(tmp_path, before, after):
    add_unsigned_release(tmp_path, "bookworm", "3.4.23")
    add_unsigned_release(tmp_path, "trixie", "3.5.16")
    (tmp_path / "sources.list").write_text(f"deb [trusted=yes] copy:{tmp_path} bookworm main\n")
    (tmp_path / "apt.conf").write_text(
        f'Dir::Etc::sourcelist "{tmp_path}/sources.list"; Dir::Etc::sourceparts "-";\n'
    )
    etcd = tmp_path / "etcd"
    if before:
        write_etcd(etcd, before)
    done = run(ROOT / "scripts/get_etcd.sh", etcd, APT_CONFIG=str(tmp_path / "apt.conf"))
    assert done.returncode == 0, done.stderr
    assert "etcd 3.5 of Debian 13 cannot be downloaded" in done.stderr
    assert run(etcd).stdout == f"etcd Version: {after}\n"


def test_without_apt_one_message_names_all_that_is_missing(tmp_path):
    for tool in ("bash", "dirname"):
        (tmp_path / tool).symlink_to(shutil.which(tool))
    done = run(ROOT / "scripts/setup.sh", PATH=str(tmp_path))
    assert done.returncode == 1
    for need in ("C compiler", "pkg-config", "libfuse 3.14 or newer", "fusermount3"):
        assert need in done.stderr


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd is not installed")
def test_systemd_rates_the_unit_of_the_node_4_or_better():
    done = run(
        "systemd-analyze", "security", "--offline=true", "--threshold=40", ROOT / "config/wormfs-node.service"
    )
    assert done.returncode == 0, done.stdout + done.stderr
