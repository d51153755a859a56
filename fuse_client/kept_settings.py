"""The settings and the servers with which a mount works, kept for its next process.

That process needs them while its predecessor may still change the journal's records. So they lie behind the
records, in two copies with checksums: a kill or a concurrent write spoils at most one. They are JSON, and
other releases ignore the keys that they do not know.
"""

import dataclasses
import json
import os
import struct
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any, get_args

from wormfs.core.errors import ConfigError
from wormfs.rpc.cluster_map import trusted_nodes, usable_addresses
from wormfs.rpc.v1.cluster_pb2 import ClusterMap
from wormfs.security.credentials import find_identity
from wormfs.settings.client import ClientConfig, identity_folders

_HEADER = struct.Struct("=II")  # length, checksum
_COPY_BYTES = 1 << 20


class KeptSettings:
    """Lies in the file `descriptor`, from `offset_bytes` on."""

    def __init__(self, descriptor: int, offset_bytes: int) -> None:
        self._descriptor = descriptor
        self._offsets = (offset_bytes, offset_bytes + _COPY_BYTES)
        self._kept = self._read()
        self._values: dict[str, Any] = {}
        self.servers = ClusterMap.FromString(bytes.fromhex(self._kept.get("servers", "")))
        """Those that the last process knew."""
        self.warning = ""
        """Why client.yaml is not used."""

    @property
    def addresses(self) -> list[str]:
        """Those of `servers`, the master's first."""
        nodes = sorted(self.servers.nodes, key=lambda node: not node.master)
        return [address for node in nodes for address in usable_addresses(node)]

    @property
    def has_no_servers(self) -> bool:
        """Whether the last process still waited for its first session."""
        return bool(self._kept) and not self.servers.nodes

    def choose(self, load: Callable[[], ClientConfig]) -> ClientConfig:
        """The settings of `load`, or else the last good ones. Raises ConfigError if there are neither."""
        last = _from_values(ClientConfig, self._kept["settings"]) if self._kept else None
        try:
            config = load()
        except ConfigError as error:
            if last is None:
                raise
            config = last
            self.warning = f"it keeps its last good settings: {'; '.join(error.message.splitlines())}"
        if last is not None and last.identity != config.identity and find_identity(identity_folders(last)):
            config = dataclasses.replace(config, identity=last.identity)  # the session belongs to it
        self._values = dataclasses.asdict(config)
        return config

    def keep(self, found: ClusterMap) -> None:
        """Keep the chosen settings, and the servers of a map. Only the serving process may do this."""
        # Any real map has a higher version, and replaces it.
        servers = ClusterMap(cluster_id=found.cluster_id, version=1, generation=found.generation)
        for node in trusted_nodes(found):
            servers.nodes.add(
                number=node.number,
                name=node.name,
                addresses=node.addresses,
                machine_id=node.machine_id,
                master=node.master,
            )
        kept = {"settings": self._values, "servers": servers.SerializeToString().hex()}
        if kept != self._kept:
            data = json.dumps(kept, default=str).encode()
            for offset in self._offsets:
                os.pwrite(self._descriptor, _HEADER.pack(len(data), zlib.crc32(data)) + data, offset)
            self._kept = kept

    def _read(self) -> dict[str, Any]:
        for offset in self._offsets:
            header = os.pread(self._descriptor, _HEADER.size, offset)
            length, checksum = _HEADER.unpack(header.ljust(_HEADER.size, b"\0"))
            data = os.pread(self._descriptor, min(length, _COPY_BYTES), offset + _HEADER.size)
            if data and zlib.crc32(data) == checksum:
                return dict(json.loads(data))
        return {}


def _from_values[Schema](schema: type[Schema], values: dict[str, Any]) -> Schema:
    made = {}
    for field in dataclasses.fields(schema):  # type: ignore[arg-type]
        if field.name not in values:
            continue
        value = values[field.name]
        if isinstance(value, dict) and isinstance(field.type, type):
            value = _from_values(field.type, value)
        elif isinstance(value, list):
            value = tuple(value)
        elif value and Path in (field.type, *get_args(field.type)):
            value = Path(value)
        made[field.name] = value
    return schema(**made)
