"""The part of smb.conf(5) that serves shares. Logins, domains and logs stay with the machine's own file."""

from collections.abc import Sequence

from wormfs.core.errors import InvalidError
from wormfs.core.model.snapshot_inodes import BY_TIME_NAME, LIST_NAME, TIME_FORMAT
from wormfs.exports.model import Export
from wormfs.system.mounts import FILE_SYSTEM_TYPES

_RESERVED = ("global", "globals", "homes", "printers")
_GLOBAL = """\
[global]
    # Else macOS sets the mode of each new file, which undoes the inherited ACL.
    fruit:nfs_aces = no
"""
_SHARE = """\
    guest ok = no
    wide links = no
    # Without the mount, clients would write to the directory below it.
    root preexec = /usr/bin/findmnt --types {type} --target '{path}'
    root preexec close = yes

    # Samba cannot recall a client's cache when another mount writes, so clients may not cache.
    oplocks = no
    level2 oplocks = no
    durable handles = no
    # Byte-range locks become fcntl locks, which hold on all mounts.
    posix locking = yes
    strict locking = yes
    strict sync = yes

    # Windows permissions are stored as POSIX ACLs, so that they hold for every way to the files.
    nt acl support = yes
    map acl inherit = yes
    create mask = 0760
    directory mask = 0770
    store dos attributes = yes
    # Full control needs the execute bit, which this gives to the owner of a new file.
    map archive = yes
    acl allow execute always = yes

    vfs objects = catia fruit streams_xattr shadow_copy2
    # macOS. A resource fork may be too long for an extended attribute.
    fruit:metadata = stream
    fruit:resource = file
    fruit:encoding = native
    fruit:veto_appledouble = no
    # Previous Versions
    shadow:mountpoint = {path}
    shadow:snapdir = {snapshots}
    shadow:format = {time_format}
    shadow:localtime = no
    shadow:sort = desc
"""


def configuration(exports: Sequence[Export]) -> str:
    """The text for all SMB exports. Raises InvalidError."""
    taken = set(_RESERVED)
    for export in exports:
        if export.share.lower() in taken:
            raise InvalidError(
                f"Samba cannot serve a share named {export.share}: it ignores case, and the name is reserved "
                "or exported already; make the share with another --name"
            )
        taken.add(export.share.lower())
    return "\n".join([_global(exports[0]), *map(_section, exports)]) if exports else ""


def _global(export: Export) -> str:
    host, port = export.host_and_port
    settings = {
        "interfaces": host and f"{host}/{128 if ':' in host else 32}",
        "bind interfaces only": host and "yes",
        "smb ports": export.listen and str(port),
    }
    return _GLOBAL + _lines(settings)


def _section(export: Export) -> str:
    accounts = [f'"{user}"' for user in export.users] + [f'"+{group}"' for group in export.groups]
    settings = {
        "path": export.path,
        "read only": "yes" if export.read_only else "no",
        "case sensitive": "yes" if export.case_sensitive else "",
        "valid users": " ".join(accounts),
        "hosts allow": " ".join(export.networks),
        "hosts deny": "ALL" if export.networks else "",  # else Samba also admits 127.0.0.1
        "server smb encrypt": "if_required" if export.allow_unencrypted else "required",
    }
    snapshots = f"{export.path}/{LIST_NAME.decode()}/{BY_TIME_NAME.decode()}"
    rest = _SHARE.format(
        type=",".join(FILE_SYSTEM_TYPES), path=export.path, snapshots=snapshots, time_format=TIME_FORMAT
    )
    return f"[{export.share}]\n{_lines(settings)}{rest}"


def _lines(settings: dict[str, str]) -> str:
    return "".join(f"    {name} = {value}\n" for name, value in settings.items() if value)
