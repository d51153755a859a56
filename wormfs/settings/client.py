"""Client configuration: which cluster a command or a mount talks to, and how.

Sources, the first that is there wins for the cluster's addresses: the `--cluster` flag, the
WORMFS_CLUSTER variable, the file of `--config`, ~/.config/wormfs/client.yaml,
/etc/wormfs/client.yaml.
"""

import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from math import inf
from pathlib import Path

from wormfs.core.errors import ConfigError
from wormfs.settings.kinds import (
    ADDRESS,
    BOOLEAN,
    LABEL,
    PATH,
    TEXT,
    choice,
    duration,
    integer,
    list_of,
    optional,
    size,
)
from wormfs.settings.known_servers import known_servers
from wormfs.settings.loader import Override, load, section, setting
from wormfs.settings.metrics import MetricsConfig

SYSTEM_FILE = Path("/etc/wormfs/client.yaml")
NODE_IDENTITY = Path("/var/lib/wormfs/security")
"""The folder `security` in the default `home` of nodes."""
DATA_THREADS = 16


@dataclass(frozen=True, slots=True)
class ClientOptions:
    """Deadlines and memory limits of one client; every remote call sits under one of the deadlines."""

    deadline_s: float = setting(duration(1, 3600), default=30.0)
    """A metadata operation fails if the master does not answer within this time."""
    no_master_s: float = setting(duration(0, 3600), default=5.0)
    """When too few servers have been up for this long, operations fail at once. Data written before is still
    flushed if there is a master again within `deadline_s`."""
    chunk_read_s: float = setting(duration(0.1, 600), default=4.0)
    """A chunk counts as missing for this read when its connection has stood still for this long."""
    chunk_write_s: float = setting(duration(0.1, 600), default=8.0)
    """A stripe is written to other disks when the connection of a chunk has stood still for this long."""
    straggler_s: float = setting(duration(0.1, 600), default=2.0)
    """Once k+1 chunks of a stripe are durable, the others have this long, or as long as those took. Then
    other disks are used. So they are when one server, or up to half of the disks, stand still for so long."""
    hedge_s: float = setting(duration(0.001, 600), default=0.3)
    """A read that has waited for a chunk for this long fetches parity, too."""
    early_answers: bool = setting(BOOLEAN, default=True, keys=("speculative_replies", "early_answers"))
    """Accept replies before the log has them on several servers, and keep their log entries for the next
    master. A change that was not synced is lost only if the master and this client fail together."""
    own_answers: bool = setting(BOOLEAN, default=True, keys=("delegated_operations", "own_answers"))
    """In directories that only this mount uses, answer changes when they are sent, without waiting for the
    master (docs/design/delegated-operations.md). Needs `speculative_replies`."""
    packs: bool = setting(BOOLEAN, default=True)
    """With delegated operations and `overlays`, new files of up to 2 MiB share stripes."""
    request_reader: bool = setting(BOOLEAN, default=True)
    """Answer the kernel's requests from memory as soon as they are read. False: pyfuse3 gets them all."""
    local_reads: bool = setting(BOOLEAN, default=True)
    """Small random reads open the chunk files of nodes on this machine, if the mount's user may."""
    access_times: bool = setting(BOOLEAN, default=True)
    """Reading updates access times as relatime does; False: never, as noatime."""
    connect_s: float = setting(duration(0.1, 600), default=2.0)
    suspect_s: float = setting(duration(0.1, 600), default=5.0)
    """A node that failed is asked last for this long."""
    cache_bytes: int = setting(size(0, 1 << 40), default=64 << 20)
    """Decoded stripes kept for reading, readahead included."""
    block_cache_bytes: int = setting(size(0, 1 << 40), default=16 << 20)
    """Checksum blocks kept for small random reads."""
    ahead_bytes: int = setting(size(1 << 20, 1 << 40), default=16 << 20)
    """Memory for directory entries and small files that are fetched ahead."""
    readahead_stripes: int = setting(integer(0, 64), default=8)
    stores_in_flight: int = setting(integer(1, 64), default=12)
    """The most stripes that are encoded and sent at one time; fewer on a slow link. More writers wait."""
    dirty_bytes: int = setting(size(1 << 20, 1 << 40), default=64 << 20)
    """Memory for dirty data. When 3/4 of it is used, bytes are written back at once; when all is used,
    writers wait.

    A stripe that a sequential writer is filling counts with a quarter of its length at most. Full stripes
    take up to 1.5 times as much while they wait for the flush of their disks; 3 times if disks spin.
    """
    write_back_s: float = setting(duration(0.1, 3600), default=2.0)
    """Bytes that are dirty for this long are written back, even while the file is open."""
    overlays: bool = setting(BOOLEAN, default=True)
    """Writes to parts of stripes are stored as patches. Release 0.3.0 cannot run a cluster that had some."""
    overlay_min_bytes: int = setting(size(1, 1 << 30), default=512 << 10)
    """Fewer scattered bytes than this are stored in the metadata, if they fit there."""
    pack_cache_bytes: int = setting(size(0, 1 << 40), default=128 << 20)
    """Whole packs, while programs read many of their files."""
    hard: bool = setting(BOOLEAN, default=False)
    """A mount's calls wait for the cluster without limit, instead of `deadline_s` and `no_master_s`."""
    zone: str = setting(optional(LABEL), default="")
    """Reads prefer copies in this zone. Empty: the zone of a node on this machine, if there is one."""
    data_threads: int = setting(integer(0, 256), default=DATA_THREADS)
    """Threads that encrypt, decrypt and check chunks on their way to and from nodes; 0: none. At most one is
    started for each core."""
    server_parity: str = setting(choice("auto", "always", "never"), default="auto")
    """Whether a server gets only the data of long stripes, and makes the parity. auto: while this machine's
    link is the limit."""
    holders: bool = setting(BOOLEAN, default=True)
    """Closed files wait for their pack at a storage node. False: at the master, so that they survive if the
    mount dies together with any other node. They then cross the link 2.5 times."""

    @property
    def patience_s(self) -> float:
        """How long a call waits for the cluster, over all its attempts."""
        return inf if self.hard else self.deadline_s


@dataclass(frozen=True, slots=True)
class ClientConfig:
    """client.yaml."""

    cluster: tuple[str, ...] = setting(list_of(ADDRESS), default=())
    identity: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009 - it makes a field
    share: str = setting(TEXT, default="")
    """The share that mounts show as their root; empty: the only one that this machine may use."""
    metrics: MetricsConfig = section(MetricsConfig)  # noqa: RUF009
    options: ClientOptions = section(ClientOptions)  # noqa: RUF009

    def is_hard(self, flag: bool | None) -> bool:
        """Whether a mount is hard. `flag`: True for `--hard`, False for `--soft`, None without either."""
        return self.options.hard if flag is None else flag


def user_file(environment: Mapping[str, str]) -> Path:
    """Where the user's own client.yaml lies: in XDG_CONFIG_HOME, else ~/.config."""
    home = environment.get("XDG_CONFIG_HOME") or str(
        Path(environment.get("HOME", "~")).expanduser() / ".config"
    )
    return Path(home) / "wormfs" / "client.yaml"


def identity_folders(config: ClientConfig) -> list[Path]:
    """Where this machine's identity may be; a new one goes into the first folder.

    On a server, root's commands may use the node's identity.
    """
    if config.identity:
        return [config.identity]
    own, system = user_file(os.environ).with_name("identity"), SYSTEM_FILE.with_name("identity")
    return [*([system, own] if os.geteuid() == 0 else [own, system]), NODE_IDENTITY]


def _servers_beside(config: ClientConfig, file: Path) -> tuple[str, ...]:
    """Where the servers were seen last, by the identity of this file: another may be another cluster's."""
    folders = [config.identity or file.with_name("identity")]
    if file == SYSTEM_FILE and not config.identity and not os.path.exists(folders[0]):
        folders.append(NODE_IDENTITY)
    return known_servers(folders[-1])


def load_client_config(
    *,
    cluster: str | None = None,
    config: Path | None = None,
    metrics: str | None = None,
    environment: Mapping[str, str] | None = None,
    system_file: Path = SYSTEM_FILE,
    find: Callable[[ClientConfig], tuple[str, ...]] = lambda _: (),
) -> ClientConfig:
    """The client's configuration; `cluster`, `config` and `metrics` are the flags, None where not given.

    `find` returns the cluster's addresses if no source names any.
    Raises ConfigError when a source is wrong or no source names a cluster.
    """
    env = os.environ if environment is None else environment
    overrides = []
    if cluster is not None:
        overrides.append(Override(("cluster",), cluster, "--cluster"))
    if metrics is not None:
        overrides.append(Override(("metrics", "listen"), metrics, "--metrics"))
    file = config
    if file is None:
        file = next((path for path in (user_file(env), system_file) if path.is_file()), None)
    # The explicit file of --config outranks the variable; the variable outranks the default files.
    variables = {name: env[name] for name in env if config is None or name != "WORMFS_CLUSTER"}
    made = load(
        ClientConfig,
        file=file,
        environment=variables,
        prefix="WORMFS_",
        strict_environment=False,
        overrides=overrides,
    )
    cluster_addresses = made.cluster or find(made)
    if made.cluster and file is not None and cluster is None and "WORMFS_CLUSTER" not in variables:
        cluster_addresses = tuple(dict.fromkeys((*made.cluster, *_servers_beside(made, file))))
    if cluster_addresses:
        return replace(made, cluster=cluster_addresses)
    looked = config or f"{user_file(env)} or {system_file}"
    raise ConfigError(
        "no cluster is named: give --cluster ADDR[,ADDR], set WORMFS_CLUSTER, "
        f"or write `cluster:` into {looked}"
    )
