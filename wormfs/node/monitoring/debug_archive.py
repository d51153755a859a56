"""The archive of `wormfs debug`: what it collects, and how it keeps secrets and, on request, all names out.

Names cannot be found in free text: a file may be called anything. So every text counts as a name, except
those that are listed here because they come from the program itself.
"""

import io
import json
import os
import re
import subprocess
import tarfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import IO, Any
from urllib.parse import quote

import trio

from wormfs.client.status import ask_status
from wormfs.core.errors import ConfigError, WormError
from wormfs.metrics.report import machine_facts, plain_settings
from wormfs.rpc import methods as m
from wormfs.rpc.cluster_map import trusted_nodes, usable_addresses
from wormfs.rpc.dialing import open_connection
from wormfs.rpc.plain import to_plain
from wormfs.rpc.v1 import monitoring_pb2 as pb
from wormfs.rpc.v1.cluster_pb2 import StatusReply
from wormfs.settings.node import load_node_config
from wormfs.system.mount_socket import ask_mount
from wormfs.system.mounts import kernel_mounts, read_record

_ASK_S = 8.0
_STATUS_S = 10.0
_LOG_BYTES = 1 << 20
_JOURNAL = ("journalctl", "--quiet", "--no-pager", "--output=short-iso", "--lines=5000", "--unit=wormfs*")
_SECRET = re.compile(
    r"\b(?:worm1|wormkey|clusterkey1|wormfs-mirror1)\.[^\s\"]{16,}"
    r"|-----BEGIN [A-Z ]*PRIVATE KEY-----.*?-----END [A-Z ]*PRIVATE KEY-----"
    r"|(?<=://)[^\s/@\"]+(?=@)",
    re.DOTALL,
)
_OF_THE_PROGRAM = frozenset(
    {"alert", "architecture", "codec", "engine", "health", "kernel", "kind", "level", "operation", "part"}
    | {"python", "severity", "stack", "state", "template", "version"}
)
_LABELS_OF_THE_PROGRAM = _OF_THE_PROGRAM | {
    "certificate",
    "disk",
    "le",
    "method",
    "problem",
    "purpose",
    "role",
    "status",
    "unit",
}
_LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')


def without_secrets(text: str) -> str:
    """Remove join tokens, API keys, cluster keys, private keys and logins in URLs. No log should have any."""
    return _SECRET.sub("(secret)", text)


class Aliases:
    """Replaces texts by `text-1`, `text-2`, ... Equal texts get the same alias, so nodes can be followed."""

    def __init__(self) -> None:
        self._given: dict[str, str] = {}

    def of(self, text: str) -> str:
        """The alias of a text."""
        return text and self._given.setdefault(text, f"text-{len(self._given) + 1}")

    def in_json(self, plain: Any) -> Any:
        """A copy of JSON data with aliases. Its keys are names of fields, and stay."""
        if isinstance(plain, dict):
            is_alert = "severity" in plain
            kept = _OF_THE_PROGRAM | {"name"} if is_alert else _OF_THE_PROGRAM
            return {key: value if key in kept else self.in_json(value) for key, value in plain.items()}
        if isinstance(plain, list | tuple):
            return [self.in_json(each) for each in plain]
        return self.of(plain) if isinstance(plain, str) else plain

    def in_metrics(self, text: str) -> str:
        """Metrics with aliases in their labels."""

        def label(found: re.Match[str]) -> str:
            return found[0] if found[1] in _LABELS_OF_THE_PROGRAM else f'{found[1]}="{self.of(found[2])}"'

        return _LABEL.sub(label, text)


class DebugArchive:
    """The files of the archive, and what could not be had. `aliases`: None if names may stay."""

    def __init__(self, aliases: Aliases | None) -> None:
        self._aliases = aliases
        self.files: dict[str, str] = {}
        self.missing: list[dict[str, str]] = []

    @contextmanager
    def trying(self, part: str) -> Iterator[None]:
        """An error in the block is noted, and the other parts are collected all the same."""
        try:
            yield
        except (WormError, OSError, subprocess.SubprocessError) as error:
            self.missing.append({"part": part, "kind": type(error).__name__, "why": str(error)})

    def folder_of(self, node: str) -> str:
        """Where a node's files go."""
        return f"nodes/{self._aliases.of(node) if self._aliases else quote(node, safe='').lstrip('.')}"

    def add_json(self, name: str, plain: object) -> None:
        """A file of JSON."""
        self.files[name] = (
            json.dumps(self._aliases.in_json(plain) if self._aliases else plain, indent=1) + "\n"
        )

    def add_metrics(self, folder: str, text: str) -> None:
        """The metrics of a process."""
        self.files[f"{folder}/metrics.txt"] = self._aliases.in_metrics(text) if self._aliases else text

    def add_report(self, folder: str, text: str) -> None:
        """The report of a process, with its log as a file of its own."""
        report = json.loads(text)
        records = self._aliases.in_json(report.pop("log")) if self._aliases else report.pop("log")
        self.files[f"{folder}/log.txt"] = "".join(map(_log_lines, records))
        self.add_json(f"{folder}/process.json", report)

    def add_free_text(self, name: str, content: bytes) -> None:
        """Text in which names cannot be told from other words."""
        if content and not self._aliases:
            self.files[name] = content.decode(errors="replace")

    def write(self, file: IO[bytes]) -> None:
        """Write it as tar.gz, without secrets."""
        with tarfile.open("wormfs-debug", "w:gz", file) as archive:
            for name, text in sorted(self.files.items()):
                content = without_secrets(text).encode(errors="replace")
                member = tarfile.TarInfo(f"wormfs-debug/{name}")
                member.size, member.mtime = len(content), int(time.time())
                archive.addfile(member, io.BytesIO(content))


def _log_lines(record: dict[str, Any]) -> str:
    template, values = record["template"], tuple(record["values"])
    try:
        message = template % values if values else template
    except TypeError, ValueError:
        message = f"{template} {values}"
    when = datetime.fromtimestamp(record["time_s"], UTC).isoformat(timespec="milliseconds")
    more = filter(None, [*record.get("stack", ()), record.get("error")])
    return "\n    ".join([f"{when} {record['level']} {record['part']}: {message}", *more]) + "\n"


async def add_cluster(
    archive: DebugArchive, addresses: Sequence[str], status_json: Callable[[StatusReply], object]
) -> None:
    """The cluster's status in the form that `status_json` gives, and what each node tells about itself."""
    nodes = {address: [address] for address in addresses}
    with archive.trying("status.json"):
        status = await ask_status(addresses, _STATUS_S)
        archive.add_json("status.json", status_json(status))
        nodes = {node.name: usable_addresses(node) for node in trusted_nodes(status.map)}
    async with trio.open_nursery() as nursery:
        for name, reached in nodes.items():
            nursery.start_soon(_add_node, archive, archive.folder_of(name), reached)


async def _add_node(archive: DebugArchive, folder: str, addresses: Sequence[str]) -> None:
    with archive.trying(folder):
        async with open_connection(addresses, timeout_s=_ASK_S) as connection:

            async def ask(method: m.Method[m.Request, m.Reply], request: m.Request) -> m.Reply:
                return (await connection.call(method, request, timeout_s=_ASK_S)).message

            archive.add_metrics(folder, (await ask(m.MONITORING_GET_METRICS, pb.GetMetricsRequest())).text)
            alerts = await ask(m.MONITORING_LIST_ALERTS, pb.ListAlertsRequest())
            archive.add_json(f"{folder}/alerts.json", to_plain(alerts))
            activity = await ask(m.MONITORING_GET_ACTIVITY, pb.GetActivityRequest(local=True))
            archive.add_json(f"{folder}/activity.json", to_plain(activity))
            archive.add_report(folder, (await ask(m.MONITORING_GET_REPORT, pb.GetReportRequest())).report)


def add_mounts(archive: DebugArchive) -> None:
    """The mounts of this machine. Nothing here uses a mount's files: the mount may hang."""
    for number, mount in enumerate(kernel_mounts(), 1):
        folder = f"mounts/{number}"
        with archive.trying(folder):
            archive.add_report(folder, ask_mount(mount.point, "/report"))
            archive.add_metrics(folder, ask_mount(mount.point, "/metrics"))
        with archive.trying(f"{folder}/log-file.txt"):
            record = read_record(mount.point)
            if record is not None and Path(record.log_file).is_file():
                with open(record.log_file, "rb") as file:
                    file.seek(max(0, file.seek(0, os.SEEK_END) - _LOG_BYTES))
                    archive.add_free_text(f"{folder}/log-file.txt", file.read(_LOG_BYTES))


def add_machine(archive: DebugArchive, node_file: Path) -> None:
    """With what is known of this machine's node, even if the node does not start."""
    archive.add_json("machine.json", machine_facts())
    with archive.trying("journal.txt"), suppress(FileNotFoundError):  # no systemd
        done = subprocess.run(_JOURNAL, capture_output=True, timeout=_ASK_S, check=False)
        archive.add_free_text("journal.txt", done.stdout)
    with archive.trying("node-settings.json"):
        if node_file.exists():
            try:
                archive.add_json("node-settings.json", plain_settings(load_node_config(node_file)))
            except ConfigError:  # its message may quote a secret
                raise ConfigError(f"`wormfs-node --config {node_file} --check` says why") from None
