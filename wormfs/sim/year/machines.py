"""The machines of the year: real nodes, with settings that make an hour as short as the simulator needs."""

from dataclasses import replace
from pathlib import Path
from random import Random

from wormfs.audit.trail import NO_TRAIL
from wormfs.codec.checksums import block_checksums
from wormfs.codec.chunk_format import pack_header, parse_header
from wormfs.core.auth.identities import Kind
from wormfs.hosting.hosted_role import HostedRole
from wormfs.node.chunks.disks import NodeDisks
from wormfs.settings.hosting import HostingConfig
from wormfs.settings.node import MetadataConfig, NodeConfig, PolicyConfig, SecurityConfig
from wormfs.sim.node import CHUNK_BYTES, PORT, SimNode

HOUR_S = 0.25
"""Heartbeats and time limits keep their seconds. So a silent node is noticed after 12 of these hours."""
SERVERS = [f"node-{number}:{PORT}" for number in (1, 2, 3)]
K, M = 4, 2


class Server(SimNode):
    """A trusted node."""

    def _config(self) -> NodeConfig:
        return replace(
            super()._config(),
            policy=PolicyConfig(k=K, m=M, chunk_size_bytes=CHUNK_BYTES),
            security=SecurityConfig(enforce=False, folder=self.disk.folder.with_suffix(".security")),
            repair_after_s=4 * HOUR_S,
            hosting=HostingConfig(
                enabled=True,
                hour_s=HOUR_S,
                prove_every_s=4 * HOUR_S,
                read_per_round_bytes=(K + M) * CHUNK_BYTES // 2,
                payment_provider="mock",
                announce=False,
            ),
        )


class Host(SimNode):
    """A hosted node, and what its owner can do to it."""

    owner = ""

    @property
    def identity(self) -> str:
        """Such as `host/anna/node-4`."""
        return f"{Kind.HOST}/{self.owner}/{self.name}"

    async def _run(self) -> None:
        config = replace(self._config(), metadata=MetadataConfig(), join=tuple(SERVERS))
        disks = NodeDisks(config)
        try:
            await disks.open()
            await HostedRole(config, disks, self.identity, NO_TRAIL).run()
        finally:
            disks.close()

    def chunks(self) -> list[Path]:
        """The chunk files on its disk."""
        return sorted(path for path in (self.disk.folder / "chunks").rglob("*") if path.is_file())

    def delete_chunks(self) -> int:
        """Empty all chunk files, also those that the node has open. Returns their number."""
        chunks = [path for path in self.chunks() if path.stat().st_size]
        for path in chunks:
            path.write_bytes(b"")
        return len(chunks)

    async def forge_chunks(self, random: Random) -> int:
        """Replace all chunks by other bytes with right checksums, and start again. Returns their number."""
        await self.stop()
        chunks = self.chunks()
        for path in chunks:
            header = parse_header(path.read_bytes()).header
            data = random.randbytes(header.chunk_length_bytes)
            path.write_bytes(pack_header(replace(header, checksums=block_checksums(data))) + data)
        await self.start()
        return len(chunks)
