"""The commands of `wormfs`: a summary of each, and its module.

Only the called command's module is imported, because importing all of them takes most of a second.
"""

import importlib
from dataclasses import dataclass
from types import ModuleType


@dataclass(frozen=True, slots=True)
class CommandGroup:
    """Commands that the help lists under one heading."""

    title: str
    commands: dict[str, tuple[str, str]]
    """Name -> module below wormfs.cli, and summary."""


GROUPS = (
    CommandGroup(
        "a server",
        {
            "init": ("setup", "make this machine the first server of a new cluster"),
            "join": ("setup", "make this machine one more server, or the successor of a dead one"),
        },
    ),
    CommandGroup(
        "a mount",
        {
            "mount": ("mount", "mount the file system; returns when it is usable"),
            "umount": ("mount", "unmount; returns when everything is written"),
            "export": ("export", "serve a share to Windows, macOS and NFS clients, by Samba or NFS-Ganesha"),
        },
    ),
    CommandGroup(
        "files without a mount",
        {
            "ls": ("listing", "list directories"),
            "du": ("du", "show how much lies below directories, and what it takes on the disks"),
            "stat": ("names", "show all attributes of a file or directory"),
            "put": ("transfer", "copy local files into the cluster, durably"),
            "get": ("transfer", "copy files out of the cluster"),
            "cp": ("transfer", "copy files within the cluster: the copy shares their data"),
            "mkdir": ("names", "make directories"),
            "mv": ("names", "move or rename"),
            "rm": ("names", "remove files and directories"),
            "watch": ("watch", "print the changes below a directory as they happen"),
        },
    ),
    CommandGroup(
        "snapshots, mirrors and the trash",
        {
            "snapshot": ("snapshot", "keep files as they are now; compare, restore and back up"),
            "mirror": ("mirror", "keep shares at a second site, seconds behind; take over there"),
            "undelete": ("undelete", "bring back a deleted file or tree, from the trash or a snapshot"),
            "trash": ("trash", "list and empty the trash; set how long it keeps deleted files"),
            "clone": ("clone", "make a writable copy of a tree that shares its data"),
        },
    ),
    CommandGroup(
        "the cluster",
        {
            "status": (
                "status",
                "show what may still fail, what is wrong and what helps",
            ),
            "config": ("config", "show and change the settings of the whole cluster: alerts, rates, logins"),
            "locate": ("locate", "show where a file's chunks are"),
            "share": ("share", "give machines access to a directory, and to nothing else"),
            "keys": ("keys", "save, bring back and replace the keys of encrypted shares"),
            "policy": ("policy", "choose for each directory how many disks its files may lose"),
            "plan": ("plan", "show what a layout survives and how much is usable, also before you buy it"),
            "usage": ("usage", "show what directories take on the disks, and what is saved"),
            "settings": ("space_settings", "turn compression and dedup on or off for a directory"),
            "retention": ("retention", "keep files and snapshots unchangeable until a date"),
            "quota": ("quota", "limit the bytes and files of a directory, a share or a user"),
            "credits": ("storage_credits", "show what accounts pay and earn; transfer and buy credits"),
            "fsck": ("fsck", "check the metadata against the chunks, both ways"),
            "repair": ("repair", "rebuild what lost disks held"),
            "loss": ("loss", "name the files that have lost too many chunks, and accept their loss"),
            "rebalance": ("jobs", "spread chunks over all servers and fill disks evenly"),
            "scrub": ("jobs", "find and rebuild damaged chunks before they are needed"),
            "pack": ("jobs", "move small files into stripes that they share"),
            "dedup": ("jobs", "store equal stripes only once"),
            "disk": ("disk", "list disks and their health; add, drain, move and remove disks"),
            "node": ("node_actions", "list and drain nodes; stop one safely, and wait until it is ready"),
            "upgrade": ("upgrade", "enable the features of a new release, once all nodes run it"),
            "members": ("members", "list, add, remove and recover etcd's members"),
            "hosts": ("hosts", "show whether hosted nodes keep their chunks, and their reputation"),
            "token": ("token", "let new machines join the cluster"),
            "security": ("security", "decide who may do what in the cluster"),
            "user": ("user", "let people log in with a password"),
            "oidc": ("oidc", "check the settings for company logins at the OpenID Connect provider"),
            "api-key": ("api_key", "make API keys, with which programs act for a user"),
            "s3-key": ("s3_key", "make the keys with which S3 clients act for a user"),
            "audit": ("audit", "show who did what: changes of files, logins, refusals, admin operations"),
            "metadata": ("metadata", "compare, back up and restore the metadata; move it to etcd"),
            "rescue": ("rescue", "copy all files out of the disks of a cluster that has lost its metadata"),
        },
    ),
    CommandGroup(
        "watching and measuring",
        {
            "alerts": ("alerts", "show the alerts that fire, and test who is told of them"),
            "workers": ("workers", "list the background tasks of all nodes, with progress and errors"),
            "client": ("clients", "list the connected mounts and programs; evict one that blocks others"),
            "locks": ("clients", "show who holds file locks, and who waits for them"),
            "top": ("top", "show live what clients, shares, S3 keys and nodes do, and how long it takes"),
            "profile": ("profile", "show where the operations of a mount spend their time"),
            "bench": ("bench", "measure how fast a mount is"),
            "debug": ("debug", "write one archive for a bug report, without secrets"),
        },
    ),
    CommandGroup(
        "more",
        {
            "csi": ("csi", "run the driver that gives Kubernetes its volumes"),
            "dev": ("dev", "run a whole cluster on this machine, to try it"),
            "completion": ("completion", "print a script that completes commands in bash, zsh or fish"),
        },
    ),
)

COMMANDS = {name: found for group in GROUPS for name, found in group.commands.items()}


def summary_of(name: str) -> str:
    """A command's summary for the help."""
    return COMMANDS[name][1]


def module_of(name: str) -> ModuleType:
    """Import a command's module. Its `add_parsers` adds the command, and maybe others."""
    return importlib.import_module(f"wormfs.cli.{COMMANDS[name][0]}")
