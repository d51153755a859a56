"""A whole configuration for NFS-Ganesha (ganesha-config(8)), and a drop-in for its systemd unit."""

import ipaddress
import zlib
from collections.abc import Sequence

from wormfs.core.errors import InvalidError
from wormfs.exports.model import Export
from wormfs.system.mounts import FILE_SYSTEM_TYPES

_EXPORT_IDS = 65_535
_PREFIX_MAX = 99
_SERVER = """\
NFS_CORE_PARAM {{
    # NFSv4 has locks, and needs one TCP port and no rpcbind.
    Protocols = 4;
    Enable_NLM = false;
    Enable_RQUOTA = false;
    Enable_UDP = false;
    NFS_Port = {port};
{bind}    fsid_device = true;
}}

NFSv4 {{
    Delegations = false;
    Only_Numeric_Owners = true;
}}

# Ganesha does not learn of changes by other mounts, so it may cache neither names nor attributes.
MDCACHE {{
    Dir_Chunk = 0;
}}
"""
_EXPORT = """\
EXPORT {{
    Export_Id = {id};
    Filesystem_Id = {id}.1;
    Path = "{path}";
    Pseudo = "/{share}";
    Protocols = 4;
    Transports = TCP;
    SecType = sys;
    PrivilegedPort = true;
    Squash = {squash};
    Anonymous_Uid = 65534;
    Anonymous_Gid = 65534;
    Attr_Expiration_Time = 0;
    Access_Type = None;
    CLIENT {{
        Clients = {clients};
        Access_Type = {access};
        Protocols = 4;
    }}
    FSAL {{
        Name = VFS;
        # Keeps the minor device number, which changes with each mount, out of file handles.
        fsid_type = Major64;
    }}
}}
"""
_DROP_IN = """\
# Ganesha keeps the mount open, and without the mount it would serve the directory below it.
[Unit]
RequiresMountsFor="{mount}"
After=wormfs-mount.service
PartOf=wormfs-mount.service

[Service]
ExecStartPre=/usr/bin/findmnt --types {type} --mountpoint "{mount}"
"""


def configuration(exports: Sequence[Export]) -> str:
    """The text for all NFS exports. Raises InvalidError."""
    if not exports:
        return _SERVER.format(port=2049, bind=_bind("127.0.0.1"))
    mounts = sorted({export.mount for export in exports})
    if len(mounts) > 1:  # their file handles would have the same fsid
        raise InvalidError(
            f"one NFS server cannot export both {mounts[0]} and {mounts[1]}: "
            "export all shares from one mount of the whole cluster (--mount)"
        )
    by_id: dict[int, Export] = {}
    for export in exports:
        # File handles have the id, so it must not depend on the machine or on other exports.
        other = by_id.setdefault(zlib.crc32(export.share.encode()) % _EXPORT_IDS + 1, export)
        if other is not export:
            raise InvalidError(
                f"{export.share} and {other.share} would have one NFS export id: serve one elsewhere"
            )
    host, port = exports[0].host_and_port
    server = _SERVER.format(port=port, bind=_bind(host) if host else "")
    return "\n".join([server, *(_block(*each) for each in by_id.items())])


def _bind(host: str) -> str:
    """On a machine without an IPv6 address, Ganesha 4.3 takes a plain IPv4 address for all addresses.

    With the mapped form it refuses to start there instead.
    """
    return f"    Bind_Addr = {host if ':' in host else f'::ffff:{host}'};\n"


def _block(export_id: int, export: Export) -> str:
    if not export.networks:
        raise InvalidError(
            "NFS has no passwords: name the machines that may mount the share, as in --allow 192.0.2.0/24"
        )
    return _EXPORT.format(
        id=export_id,
        path=export.path,
        share=export.share,
        squash="No_Root_Squash" if export.trust_root else "Root_Squash",
        clients=", ".join(map(_clients, export.networks)),
        access="RO" if export.read_only else "RW",
    )


def _clients(text: str) -> str:
    """A network for Ganesha's parser, which takes prefix lengths from 1 to 99."""
    network = ipaddress.ip_network(text)
    if network.num_addresses == 1:
        if network.is_unspecified:  # Ganesha would take 0.0.0.0 for all machines
            raise InvalidError(
                f"{network.network_address} is no machine's address: give a prefix length, too"
            )
        return str(network.network_address)
    if network.prefixlen > _PREFIX_MAX:
        raise InvalidError(
            f"Ganesha cannot read {text}: give single addresses, or a prefix of up to {_PREFIX_MAX}"
        )
    return text if network.prefixlen else ", ".join(map(str, network.subnets()))


def drop_in(exports: Sequence[Export]) -> str:
    """Ties nfs-ganesha.service to the mount."""
    return _DROP_IN.format(mount=exports[0].mount, type=",".join(FILE_SYSTEM_TYPES)) if exports else ""
