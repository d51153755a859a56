"""Damages chunk files of a node."""

from dataclasses import replace
from pathlib import Path

from tests.unit.node.one_node import OneNode
from wormfs.codec.checksums import block_checksums
from wormfs.codec.chunk_format import HEADER_BYTES, pack_header, parse_header
from wormfs.core.layout.owners import chunk_key


def chunk_file(node: OneNode, inode: int, stripe: int, index: int) -> Path:
    record = node.stripes(inode)[stripe]
    return node.store.chunk_path(record.disks[index], chunk_key(inode, record, index))


def flip(path: Path, offset_bytes: int, *, fix_checksums: bool = False) -> None:
    """Change one byte of a chunk's data."""
    stored = path.read_bytes()
    header, data = parse_header(stored).header, bytearray(stored[HEADER_BYTES:])
    data[offset_bytes] ^= 0x55
    path.write_bytes(
        pack_header(replace(header, checksums=block_checksums(data)) if fix_checksums else header) + data
    )
