"""A server's configuration files, and its service."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path

from wormfs.core.errors import ConfigError, WormError
from wormfs.core.wording import plain_reason
from wormfs.node.listening import FOR_ADDRESS
from wormfs.settings.editing import with_settings
from wormfs.settings.node import NodeConfig, load_node_config
from wormfs.system.durable import write_file

SYSTEM_FILE = Path("/etc/wormfs/node.yaml")
UNIT = "wormfs-node.service"
_HEAD = (
    "# /usr/share/wormfs/node.yaml explains every setting. `wormfs config` has those of the whole cluster.\n"
)


def read_text(file: Path) -> str:
    """A configuration's text; a first line if there is none yet. Raises ConfigError."""
    try:
        return file.read_text(encoding="utf-8")
    except FileNotFoundError:
        return _HEAD
    except (OSError, UnicodeError) as error:
        why = plain_reason(error) if isinstance(error, OSError) else "it is no text"
        raise ConfigError(f"{file} cannot be read: {why}") from None


def config_in(text: str) -> NodeConfig:
    """The configuration that a text would give. Raises ConfigError."""
    with tempfile.NamedTemporaryFile("w", encoding="utf-8") as draft:
        draft.write(text)
        draft.flush()
        try:
            return load_node_config(Path(draft.name), environment={})
        except ConfigError as error:
            lines = (
                line.partition(f"{draft.name}:")[2].partition(" ")[2] or line
                for line in error.message.splitlines()
            )
            raise ConfigError("\n".join(lines)) from None


def check_writable(*folders: Path | None) -> None:
    """Raise ConfigError unless this user may make files in these folders."""
    for folder in filter(None, folders):
        nearest = next(each for each in (folder, *folder.absolute().parents) if os.path.exists(each))
        if not os.access(nearest, os.W_OK):
            raise ConfigError(f"{nearest} cannot be written: run this command as root")


def write_text(file: Path, text: str) -> None:
    """Make or replace a configuration. It keeps its mode: it may have secrets. Raises OSError."""
    if not file.exists() or file.read_text(encoding="utf-8") != text:
        file.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        mode = file.stat().st_mode & 0o777 if file.exists() else 0o644
        write_file(file.resolve(), text.encode(), mode=mode, keep_owner=True)
        file.chmod(mode)  # whatever the umask is


def write_client_file(node_file: Path, config: NodeConfig) -> Path:
    """Let this server's commands and mounts find the cluster, unless they do. Raises OSError."""
    file = node_file.with_name("client.yaml")
    if not file.exists():
        # Through the socket, users of the server need no identity, and a new address changes nothing.
        settings: dict[str, object] = {"cluster": config.stream_addresses()[:1], "options": {"hard": True}}
        if node_file != SYSTEM_FILE:
            settings["identity"] = str(config.security_folder)
        write_text(file, with_settings("", settings))
    return file


def own_paths(node_file: Path) -> Mapping[str, object]:
    """The settings that keep a node's files apart from those of another node of the machine."""
    if node_file == SYSTEM_FILE:
        return {"unix_socket": "/run/wormfs/node.sock"}
    return {"unix_socket": str(node_file.with_name("node.sock")), "home": str(node_file.with_name("home"))}


class NodeUnit:
    """The node's unit of systemd. `is_managed` is False if the node is started in another way."""

    def __init__(self, node_file: Path) -> None:
        has_systemd = Path("/run/systemd/system").is_dir() and shutil.which("systemctl") is not None
        self.is_managed = node_file == SYSTEM_FILE and has_systemd and self._show("LoadState") == "loaded"
        self.start_command = f"wormfs-node --config {node_file}"

    def start(self, *, again: bool = False) -> None:
        """Start it now and at every boot; `again`: also if it runs. Does not wait. Raises WormError."""
        self._run("enable", "--quiet", UNIT)
        self._run("restart" if again else "start", "--no-block", UNIT)

    def stop(self) -> None:
        """Return when it has stopped. Raises WormError."""
        if self.is_managed:
            self._run("stop", UNIT)

    def has_failed_before(self) -> bool:
        """Whether systemd has restarted it since an admin last started it."""
        return self.is_managed and self._show("NRestarts") not in ("", "0")

    def failure(self) -> str:
        """The last words of a node that has ended by itself, or waits for its address; else empty."""
        if self.is_managed and FOR_ADDRESS in (status := self._show("StatusText")):
            return status
        if (
            not self.is_managed
            or self._show("Job")
            or self._show("SubState") not in ("failed", "auto-restart")
        ):
            return ""
        command = ["journalctl", "--quiet", "--unit", UNIT, "--lines=30", "--output=cat"]
        lines = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False).stdout
        words = [line for line in lines.splitlines() if line.startswith("wormfs-node: ")]
        return words[-1] if words else f"see `journalctl -u {UNIT}`"

    def _show(self, name: str) -> str:
        return self._run("show", "--value", f"--property={name}", UNIT).strip()

    def _run(self, *arguments: str) -> str:
        done = subprocess.run(["systemctl", *arguments], capture_output=True, text=True, check=False)
        if done.returncode:
            raise WormError(f"systemctl {' '.join(arguments)}: {' '.join(done.stderr.split())}")
        return done.stdout
