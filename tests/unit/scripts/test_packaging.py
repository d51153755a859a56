"""What the packages are made from: one version everywhere, and a man page for everything."""

import re
import subprocess
import tomllib
from pathlib import Path

import pytest
import yaml

from scripts.make_man_pages import pages
from wormfs.cli.completion import levels
from wormfs.cli.main import build_parser

ROOT = Path(__file__).parents[3]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]


@pytest.mark.parametrize(
    ("file", "before"),
    [
        ("CHANGELOG.md", r"## \["),
        ("packaging/compose.yaml", "wormfs:"),
        ("packaging/kubernetes/kustomization.yaml", "newTag: "),
        ("packaging/kubernetes/csi/kustomization.yaml", "newTag: "),
        ("packaging/helm/wormfs-csi/Chart.yaml", "version: "),
        ("packaging/helm/wormfs-csi/Chart.yaml", "appVersion: "),
        ("packaging/helm/wormfs-csi/values.yaml", "wormfs:"),
        ("docs/deploy/kubernetes.md", "wormfs:"),
        ("docs/deploy/install.md", "wormfs:"),
    ],
)
def test_files_name_the_version_of_the_project(file: str, before: str) -> None:
    assert re.findall(rf"{before}(\d+\.\d+\.\d+)", (ROOT / file).read_text())[0] == PROJECT["version"]


def test_every_program_command_and_option_is_in_a_man_page() -> None:
    found = {name: content.replace(r"\-", "-") for name, content in pages()}
    assert all(f"{name}.1" in found or f"{name}.8" in found for name in PROJECT["scripts"])
    for level in levels(build_parser(), "wormfs"):
        words = level.at.split("/")
        page = found["-".join(words[:2]) + ".1"]
        assert " ".join(words) in page
        for option in level.options:
            assert option.flags[-1] in page or "--help" in option.flags or "SUPPRESS" in option.text


def test_services_answer_while_no_pod_is_ready() -> None:
    """One stripe that survives no server makes all pods unready at once."""
    files = (ROOT / "packaging/kubernetes").rglob("*.yaml")
    objects = [each for file in files for each in yaml.safe_load_all(file.read_text())]
    services = [each for each in objects if each.get("kind") == "Service"]
    assert {each["spec"].get("publishNotReadyAddresses") for each in services} == {True}


@pytest.mark.process
@pytest.mark.parametrize(
    ("active", "maintenance", "check", "calls", "code"),
    [(0, 0, 9, 1, 0), (0, 4, 9, 1, 1), (0, 1, 4, 2, 1), (0, 1, 1, 2, 0), (0, 2, 2, 2, 0), (3, 4, 4, 0, 0)],
    ids=["ok", "another is away", "not finalized", "single server", "release 0.5.0", "stopped"],
)
def test_an_upgrade_is_refused_only_if_waiting_helps(tmp_path, active, maintenance, check, calls, code):
    asked = tmp_path / "asked"
    asked.touch()
    wormfs = f'echo "$2" >>{asked}; echo why; [ "$2" = maintenance ] && exit {maintenance}; exit {check}'
    for name, text in (("systemctl", f"exit {active}"), ("wormfs", wormfs)):
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    command = ["/bin/sh", ROOT / "packaging/deb/preinst", "upgrade"]
    done = subprocess.run(
        command, env={"PATH": f"{tmp_path}:/usr/bin:/bin"}, capture_output=True, check=False
    )
    assert (len(asked.read_text().split()), done.returncode, b"why" in done.stderr) == (
        calls,
        code,
        bool(code),
    )
