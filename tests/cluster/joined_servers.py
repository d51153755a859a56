"""Servers that `wormfs init` and `wormfs join` set up, without systemd: the test starts their nodes."""

import json
import re
import signal
from pathlib import Path

import trio

from tests.support.clusters.harness import STATUS_CODES, WORMFS, run_command, spawn, wait_until
from tests.support.clusters.servers import NODE
from wormfs.etcd.member.command import data_argument
from wormfs.etcd.member.process import find_running

LIMIT_S = 150


class Server:
    """Has the address 127.0.44.NUMBER, and all its files in a folder of its own."""

    def __init__(self, top: Path, number: int, disk_count: int = 2) -> None:
        self.name, self.host, self.folder = f"s{number}", f"127.0.44.{number}", top / f"s{number}"
        self.disks = [top / f"s{number}-disk-{each}" for each in range(1, disk_count + 1)]
        for folder in (self.folder, *self.disks):
            folder.mkdir()
        self.config, self.client, self.log = (
            self.folder / each for each in ("node.yaml", "client.yaml", "log")
        )
        self.process = None

    def set_up(self, *words):
        """`init` or `join`, whatever its exit code."""
        own = [
            "--node-config",
            self.config,
            "--name",
            self.name,
            "--address",
            self.host,
            "--disks",
            *self.disks,
        ]
        return run_command([WORMFS, *map(str, (words[0], *own, "--json", *words[1:]))], LIMIT_S)

    def begin(self, *words) -> dict:
        """Set it up, start its node, and run the command again, as it asks. Returns what that prints."""
        done = self.set_up(*words)
        assert done.returncode == 0, done.stderr
        assert json.loads(done.stdout)["start"] == f"wormfs-node --config {self.config}"
        self.start()
        return self.finish(*words)

    def finish(self, *words) -> dict:
        done = self.set_up(*words, "--wait", "120")
        assert done.returncode == 0, done.stderr + self.text()
        return json.loads(done.stdout)

    def start(self, *, wait: bool = True) -> None:
        logged = len(self.text())
        # The page's process would take a second of processor time at each start.
        with self.log.open("ab") as log:
            self.process = spawn(
                [NODE, "--config", str(self.config), "--set", "admin.start=false"], stdout=log, stderr=log
            )
        if wait:
            # For its first seconds, a new master lists nodes as online that it has not heard of.
            joined = re.compile(rf"{re.escape(self.name)} has joined (cluster|with \d+ disk)")
            wait_until(lambda: joined.search(self.text(), logged), f"{self.name} has joined", LIMIT_S)
            wait_until(lambda: self.name in self.online(), f"{self.name} is online", LIMIT_S)

    def stop(self, number: int = signal.SIGTERM) -> None:
        if self.process is not None and self.process.poll() is None:
            self.process.send_signal(number)
            self.process.wait(60)

    def kill(self) -> None:
        """The node and its etcd member."""
        self.stop(signal.SIGKILL)
        end_etcd(self.folder / "home/etcd")

    def end(self) -> None:
        """As `kill`, but the node first ends its child processes."""
        end_etcd(self.folder / "home/etcd")
        self.stop()
        end_etcd(self.folder / "home/etcd")

    def call(self, command: str, *arguments):
        return run_command(
            [WORMFS, *command.split(), "--config", str(self.client), *map(str, arguments)], LIMIT_S
        )

    def run(self, command: str, *arguments) -> str:
        done = self.call(command, *arguments)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def status(self) -> dict:
        """Empty without a master."""
        done = self.call("status", "--json")
        return json.loads(done.stdout) if done.returncode in STATUS_CODES else {}

    def online(self) -> list[str]:
        return sorted(node["name"] for node in self.status().get("nodes", ()) if node["online"])

    def members(self) -> dict[str, str]:
        """The ids of the healthy members with a vote, by host."""
        done = run_command([WORMFS, "members", "list", "--json", "--node-config", str(self.config)])
        found = json.loads(done.stdout)["members"] if done.stdout else ()
        return {
            each["name"].rpartition(":")[0]: each["id"]
            for each in found
            if each["healthy"] and not each["learner"]
        }

    def text(self) -> str:
        return self.log.read_text(encoding="utf-8") if self.log.exists() else ""


def end_etcd(folder: Path) -> None:
    if running := find_running(folder / "pid", data_argument(folder / "data")):
        running.send(signal.SIGKILL)
        trio.run(running.wait)
