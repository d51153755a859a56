"""A node's configuration: node.yaml, WORMFS_NODE_... variables, flags."""

import os
import re
import socket
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, fields
from pathlib import Path
from urllib.parse import quote

from wormfs.core.auth.tokens import parse_token
from wormfs.core.errors import ConfigError, InvalidError
from wormfs.core.limits import (
    CHUNK_ALIGNMENT_BYTES,
    CHUNK_SIZE_DEFAULT_BYTES,
    CHUNK_SIZE_MAX_BYTES,
    INLINE_BUFFER_DEFAULT_BYTES,
    STRIPE_SIZE_MAX_BYTES,
    STRIPE_WIDTH_MAX,
    TRASH_FREE_PERCENT,
    TRASH_KEEP_MAX_S,
)
from wormfs.core.proxies import Network
from wormfs.core.types import Codec, Policy
from wormfs.core.values.addresses import (
    ADMIN_PORT,
    ETCD_PORT,
    GRPC_PORT,
    NODE_PORT,
    complete_address,
    split_address,
)
from wormfs.settings.alerts import AlertsConfig
from wormfs.settings.client import DATA_THREADS
from wormfs.settings.hosting import HostingConfig
from wormfs.settings.kinds import (
    ADDRESS,
    BOOLEAN,
    FOLDER_CLASSES,
    FOLDER_DRIVES,
    FOLDERS,
    FULL_TEXT,
    LABEL,
    LOG_LEVEL,
    PATH,
    POLICY,
    PROXY,
    address,
    choice,
    duration,
    integer,
    is_loopback,
    list_of,
    optional,
    rate,
    size,
)
from wormfs.settings.loader import Override, Short, load, origins, read_secret, section, setting
from wormfs.settings.metrics import MetricsConfig
from wormfs.settings.oidc import OidcConfig
from wormfs.settings.s3 import S3Config

ENVIRONMENT_PREFIX = "WORMFS_NODE_"
DEFAULT_LISTEN = f"127.0.0.1:{NODE_PORT}"
_SYSLOG_PORT = 514
_UNIX_PATH_MAX_BYTES = 107  # sun_path of unix(7), without its NUL
_ETCD_HOST = re.compile(r"[A-Za-z0-9.-]+|\[[0-9A-Fa-f:.]+\]")  # what a member's name in etcd may hold
_AUTO, _NONE = Path("auto"), Path("none")
_FAST_DISKS_MAX = 16
_OF_MEMBER = ("member", "folder", "binary", "local_leader")
_CODECS = {"auto": Codec.UNSPECIFIED, "zfec": Codec.ZFEC, "isal": Codec.ISAL_CAUCHY}


@dataclass(frozen=True, slots=True)
class ClusterConfig:
    """`cluster:`, read when the first node forms the cluster."""

    name: str = setting(FULL_TEXT, default="wormfs")
    trash_s: float = setting(duration(0, TRASH_KEEP_MAX_S), default=0.0)


@dataclass(frozen=True, slots=True)
class PolicyConfig:
    """`policy:`, read when the first node forms the cluster."""

    k: int = setting(integer(1, STRIPE_WIDTH_MAX), default=4)
    m: int = setting(integer(0, STRIPE_WIDTH_MAX - 1), default=2)
    chunk_size_bytes: int = setting(
        size(CHUNK_ALIGNMENT_BYTES, CHUNK_SIZE_MAX_BYTES, binary=True), default=CHUNK_SIZE_DEFAULT_BYTES
    )
    codec: str = setting(choice(*_CODECS), default="auto")

    def __post_init__(self) -> None:
        problem = policy_problem(self.policy())
        if problem:
            raise ConfigError(problem)

    def policy(self) -> Policy:
        """The same as the core's type."""
        return Policy(self.k, self.m, self.chunk_size_bytes, _CODECS[self.codec])


def policy_problem(policy: Policy) -> str:
    """What is wrong with a policy, in one line; empty when nothing is."""
    if policy.k < 1:
        return f"k is {policy.k}; a stripe needs at least 1 data chunk"
    if policy.k + policy.m > STRIPE_WIDTH_MAX:
        return f"k + m is {policy.k + policy.m}; a stripe has at most {STRIPE_WIDTH_MAX} chunks"
    chunk = policy.chunk_size_bytes
    if not CHUNK_ALIGNMENT_BYTES <= chunk <= CHUNK_SIZE_MAX_BYTES:
        return (
            f"chunk_size is {chunk} bytes; it lies between {CHUNK_ALIGNMENT_BYTES} and {CHUNK_SIZE_MAX_BYTES}"
        )
    if chunk % CHUNK_ALIGNMENT_BYTES:
        return f"chunk_size is {chunk} bytes; it must be a multiple of {CHUNK_ALIGNMENT_BYTES}"
    if policy.stripe_size_bytes > STRIPE_SIZE_MAX_BYTES:
        return (
            f"k * chunk_size is {policy.stripe_size_bytes >> 20} MiB; "
            f"a stripe holds at most {STRIPE_SIZE_MAX_BYTES >> 20} MiB"
        )
    return ""


@dataclass(frozen=True, slots=True)
class MetadataConfig:
    """`metadata:`. All but `engine`, `fast_disks` and `automatic` is for the engine etcd."""

    engine: str = setting(choice("embedded", "etcd"), default="embedded")
    endpoints: tuple[str, ...] = setting(list_of(address(ETCD_PORT)), default=())
    managed: bool = setting(BOOLEAN, default=False)
    member: str = setting(optional(address(ETCD_PORT)), default="")
    folder: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009 - it makes a field
    binary: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009
    local_leader: bool = setting(BOOLEAN, default=False)
    plain: bool = setting(BOOLEAN, default=False)
    ca_file: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009
    cert_file: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009
    key_file: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009
    user: str = setting(optional(FULL_TEXT), default="")
    password_file: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009
    fast_disks: tuple[Path, ...] = setting(FOLDERS, default=(_AUTO,))
    automatic: bool = setting(BOOLEAN, default=False)

    def __post_init__(self) -> None:
        for name in ("folder", "binary", "ca_file", "cert_file", "key_file", "password_file"):
            object.__setattr__(self, name, getattr(self, name) or None)
        problem = self._etcd_problem() if self.engine == "etcd" else self._embedded_problem()
        if problem := problem or self._fast_disks_problem():
            raise ConfigError(problem)

    @property
    def uses_fast_disks(self) -> bool:
        """False: the metadata stays on the data disks."""
        return self.fast_disks not in ((), (_NONE,))

    @property
    def fast_folders(self) -> tuple[Path, ...]:
        """The fast disks that the setting names; none if the node is to find them."""
        return () if self.fast_disks in ((_AUTO,), (_NONE,)) else self.fast_disks

    def _fast_disks_problem(self) -> str:
        for folder in self.fast_folders:
            if not folder.is_absolute():
                return f"fast_disks is auto, none, or absolute paths of folders, not {folder}"
            if self.fast_folders.count(folder) > 1:
                return f"fast_disks: {folder} is named twice"
        return f"fast_disks: name {_FAST_DISKS_MAX} at most" if len(self.fast_disks) > _FAST_DISKS_MAX else ""

    def password(self) -> str:
        """What `password_file` holds, '' without one; never kept here. Raises ConfigError."""
        return read_secret(self.password_file, "metadata.password_file") if self.password_file else ""

    def _embedded_problem(self) -> str:
        allowed = ("engine", "fast_disks", "automatic", *(_OF_MEMBER if self.automatic else ()))
        names = [item.name for item in fields(self) if item.name not in allowed]
        given = [name for name in names if getattr(self, name)]
        return f"{', '.join(given)}: only for `engine: etcd`, and the engine is embedded" if given else ""

    def _etcd_problem(self) -> str:
        if not self.endpoints:
            return "endpoints is missing; engine etcd needs the client addresses of etcd's members"
        for endpoint in self.endpoints:
            problem = _endpoint_problem(endpoint, self.endpoints)
            if problem:
                return problem
        if (self.cert_file is None) != (self.key_file is None):
            return "cert_file and key_file belong together: give both or none"
        if self.cert_file is not None and self.ca_file is None:
            return "cert_file needs ca_file too: the CA that signed the certificates of etcd's members"
        if self.plain and (self.managed or self.ca_file is not None):
            return "plain is for members that others run without TLS: leave out managed and ca_file, or plain"
        if bool(self.user) != (self.password_file is not None):
            return "user and password_file belong together: give both or none"
        return self._member_problem()

    def _member_problem(self) -> str:
        own = [name for name in _OF_MEMBER if getattr(self, name)]
        if not self.managed:
            return f"{', '.join(own)}: only for `managed: true`" if own and not self.automatic else ""
        if not self.member:
            return "member is missing; managed needs the one of endpoints that this node runs"
        if self.member not in self.endpoints:
            return f"member is {self.member}, which is none of endpoints ({', '.join(self.endpoints)})"
        if self.folder is None:
            return "folder is missing; managed needs a folder where etcd's member keeps its data"
        if self.ca_file is not None and self.cert_file is None:
            return "ca_file needs cert_file and key_file too: a managed member shows its certificate"
        peers = {peer_address(endpoint): endpoint for endpoint in self.endpoints}
        for endpoint in self.endpoints:
            if endpoint in peers:
                return (
                    f"endpoints: {endpoint} is where the member {peers[endpoint]} talks to its peers "
                    "(its port + 1); leave a port free after each"
                )
        return ""


def host_of(address: str) -> str:
    """The host of "host:port", an IPv6 address without its brackets."""
    return address.rpartition(":")[0].strip("[]")


def peer_address(endpoint: str) -> str:
    """Where the managed member of this client address talks to its peers: the next port (2379, 2380)."""
    host, _, port = endpoint.rpartition(":")
    return f"{host}:{int(port) + 1}"


def _endpoint_problem(endpoint: str, endpoints: tuple[str, ...]) -> str:
    host, _, port = endpoint.rpartition(":")
    if endpoint.startswith("unix:") or not _ETCD_HOST.fullmatch(host):
        return f"endpoints: {endpoint} is no host:port"
    if not 1 <= int(port) <= 65534:
        return f"endpoints: {endpoint} has port {port}; it lies between 1 and 65534"
    if endpoints.count(endpoint) > 1:
        return f"endpoints: {endpoint} is named twice"
    return ""


@dataclass(frozen=True, slots=True)
class SecurityConfig:
    """`security:`. `enforce` is read when the cluster is formed."""

    enforce: bool = setting(BOOLEAN, default=True)
    folder: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009 - it makes a field

    def __post_init__(self) -> None:
        object.__setattr__(self, "folder", self.folder or None)


@dataclass(frozen=True, slots=True)
class AdminConfig:
    """`admin:`, the web page and the REST API."""

    listen: str = setting(optional(address(ADMIN_PORT)), default="")
    start: bool = setting(BOOLEAN, default=True)
    names: tuple[str, ...] = setting(list_of(FULL_TEXT), default=())
    cert_file: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009 - it makes a field
    key_file: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009
    public_metrics: bool = setting(BOOLEAN, default=False)

    def __post_init__(self) -> None:
        for name in ("cert_file", "key_file"):
            object.__setattr__(self, name, getattr(self, name) or None)
        if (self.cert_file is None) != (self.key_file is None):
            raise ConfigError("cert_file and key_file belong together: give both or none")
        if self.listen.startswith("unix:"):
            raise ConfigError("listen is host:port, such as 0.0.0.0:7443")
        if not all(name.isascii() for name in self.names):
            raise ConfigError("names: write names with letters such as ü in their form xn--...")


@dataclass(frozen=True, slots=True)
class LogConfig:
    """`log:`."""

    level: str = setting(LOG_LEVEL, default="info")
    json: bool = setting(BOOLEAN, default=False)


@dataclass(frozen=True, slots=True)
class AuditConfig:
    """`audit:`."""

    folder: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009 - it makes a field
    keep_bytes: int = setting(size(1 << 20, 1 << 50), default=256 << 20)
    keep_changes_bytes: int = setting(size(0, 1 << 50), default=1 << 30)
    send_to: str = setting(optional(address(_SYSLOG_PORT)), default="")

    def __post_init__(self) -> None:
        object.__setattr__(self, "folder", self.folder or None)


@dataclass(frozen=True, slots=True)
class DiskHealthConfig:
    """`disk_health:`."""

    every_s: float = setting(duration(0, 3600), default=10.0)
    take_out: bool = setting(BOOLEAN, default=True)
    smartctl: str = setting(optional(FULL_TEXT), default="smartctl")
    smart_every_s: float = setting(duration(1, 30 * 86400), default=3600.0)


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """node.yaml; config/node.yaml explains every key."""

    disks: tuple[Path, ...] = setting(FOLDERS)
    mounted_disks: bool = setting(BOOLEAN, default=True)
    home: Path | None = setting(optional(PATH), default=Path("/var/lib/wormfs"))  # noqa: RUF009
    name: str = setting(FULL_TEXT, default="")
    listen: str = setting(ADDRESS, default=DEFAULT_LISTEN)
    advertise: str = setting(optional(address(None)), default="")
    unix_socket: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009 - it makes a field
    grpc_listen: str = setting(optional(address(GRPC_PORT)), default="")
    grpc_advertise: str = setting(optional(address(None)), default="")
    join: tuple[str, ...] = setting(list_of(ADDRESS), default=())
    join_token: str = setting(optional(FULL_TEXT), default="")
    cluster: ClusterConfig = section(ClusterConfig)  # noqa: RUF009 - it makes a field
    policy: PolicyConfig = section(PolicyConfig, Short(POLICY, ("k", "m")))  # noqa: RUF009
    metadata: MetadataConfig = section(MetadataConfig)  # noqa: RUF009
    security: SecurityConfig = section(SecurityConfig)  # noqa: RUF009
    metrics: MetricsConfig = section(MetricsConfig)  # noqa: RUF009
    alerts: AlertsConfig = section(AlertsConfig)  # noqa: RUF009
    admin: AdminConfig = section(AdminConfig)  # noqa: RUF009
    oidc: OidcConfig = section(OidcConfig)  # noqa: RUF009
    s3: S3Config = section(S3Config)  # noqa: RUF009
    trusted_proxies: tuple[Network, ...] = setting(list_of(PROXY), default=())
    log: LogConfig = section(LogConfig)  # noqa: RUF009
    audit: AuditConfig = section(AuditConfig)  # noqa: RUF009
    disk_health: DiskHealthConfig = section(DiskHealthConfig)  # noqa: RUF009
    hosting: HostingConfig = section(HostingConfig)  # noqa: RUF009
    lease_s: float = setting(duration(1, 60), default=6.0)
    metadata_cache_bytes: int = setting(size(0, 1 << 40), default=0)
    silent_after_s: float = setting(duration(1, 600), default=3.0)
    drain_s: float = setting(duration(0, 600), default=10.0)
    repair_after_s: float = setting(duration(1, 30 * 86400), default=300.0)
    scrub_every_s: float = setting(duration(0, 3650 * 86400), default=30 * 86400.0)
    fold_after_s: float = setting(
        duration(1, 30 * 86400), default=600.0, keys=("compact_after", "fold_after")
    )
    pack_after_s: float = setting(duration(0, 3650 * 86400), default=30 * 86400.0)
    dedup_after_s: float = setting(duration(1, 30 * 86400), default=600.0)
    backup_keep_s: float = setting(duration(0, 3650 * 86400), default=2 * 86400.0)
    trash_free_percent: int = setting(integer(0, TRASH_FREE_PERCENT), default=TRASH_FREE_PERCENT)
    catalog_every_s: float = setting(duration(0, 86400), default=5.0)
    repair_rate_bytes: int = setting(rate(1 << 40), default=256 << 20)
    pack_inline_after_s: float = setting(duration(0, 3650 * 86400), default=300.0)
    inline_buffer_bytes: int = setting(size(1 << 20, 1 << 40), default=INLINE_BUFFER_DEFAULT_BYTES)
    link_threads: int = setting(integer(0, 256), default=DATA_THREADS, keys=("data_threads", "link_threads"))
    zone: str = setting(optional(LABEL), default="")
    server: str = setting(optional(LABEL), default="")
    disk_classes: tuple[tuple[Path, str], ...] = setting(FOLDER_CLASSES, default=())
    origins: tuple[tuple[str, str], ...] = origins()
    disk_drives: tuple[tuple[Path, str], ...] = setting(FOLDER_DRIVES, default=())

    def __post_init__(self) -> None:
        if not self.name:
            object.__setattr__(self, "name", socket.gethostname())
        object.__setattr__(self, "home", self.home or None)
        if self.join_token:
            self._check_token()
        if not self.unix_socket:
            object.__setattr__(self, "unix_socket", None)
        elif len(os.fsencode(self.unix_socket)) > _UNIX_PATH_MAX_BYTES:
            raise ConfigError(
                f"unix_socket is longer than {_UNIX_PATH_MAX_BYTES} bytes, which unix sockets cannot have"
            )
        self._check_folders()
        if self.listen.startswith("unix:") or self.grpc_listen.startswith("unix:"):
            raise ConfigError("listen and grpc_listen are host:port; a unix socket goes into unix_socket")
        self._complete_advertised()
        if self.advertise or self.is_master or self.metadata.engine != "embedded":
            self.check_advertised()  # else it may be a hosted node, which needs no `advertise`
        self._check_certificate_folder()
        if self.metadata.automatic and (self.home is None or not self.security.enforce):
            raise ConfigError("metadata.automatic needs `home`, and a closed cluster (security.enforce)")

    def _check_folders(self) -> None:
        places = [path.absolute() for path in self.disks]
        for path in places:
            if places.count(path) > 1:
                raise ConfigError(f"disks: {path} is named twice; each disk is its own folder")
        for folder in [self.metadata.folder.absolute()] if self.metadata.folder else []:
            for path in places:
                if folder.is_relative_to(path) or path.is_relative_to(folder):
                    raise ConfigError(
                        f"metadata.folder {folder} and the disk {path} lie within each other; "
                        "etcd's member needs a folder of its own"
                    )
        for folder in self.metadata.fast_folders:
            if disk := next((path for path in places if path in folder.parents), None):
                raise ConfigError(
                    f"metadata.fast_disks: {folder} lies within the disk {disk}; name that disk"
                )

    def _check_certificate_folder(self) -> None:
        if self.s3.listen and self.s3.uses_tls and self.security_folder is None:
            raise ConfigError("s3.listen needs `home` or security.folder: its certificate is kept there")
        if self.admin.listen and self.security_folder is None:
            raise ConfigError("admin.listen needs `home` or security.folder: its certificate is kept there")

    def _complete_advertised(self) -> None:
        """An advertised host without a port has the port on which the node listens."""
        for name, listen in (("advertise", self.listen), ("grpc_advertise", self.grpc_listen)):
            if given := getattr(self, name):
                port = split_address(listen)[1] if listen else GRPC_PORT
                object.__setattr__(self, name, complete_address(given, port))

    def check_advertised(self) -> None:
        """Raise ConfigError unless the settings name an address that others can dial."""
        if (self.advertise or self.listen).rpartition(":")[0] in ("0.0.0.0", "[::]"):
            raise ConfigError(
                f"listen is {self.listen}: set `advertise` to the address others reach this node by"
            )

    def _check_token(self) -> None:
        try:
            parse_token(self.join_token)
        except InvalidError as error:
            raise ConfigError(f"join_token: {error.message}") from None

    @property
    def is_master(self) -> bool:
        """The embedded engine's first node, without `join` and without a token, holds the metadata."""
        return not self.join and not self.join_token and self.metadata.engine == "embedded"

    @property
    def address(self) -> str:
        """Where other machines reach this node."""
        return self.advertise or self.listen

    @property
    def security_folder(self) -> Path | None:
        """Where the node keeps its identity. None: it has no place for one."""
        return self.security.folder or (self.home / "security" if self.home else None)

    @property
    def audit_folder(self) -> Path | None:
        """Where the node's audit trail is. None without `audit.folder` and `home`: there is no trail."""
        if self.audit.folder is not None or self.home is None:
            return self.audit.folder
        return self.home / f"audit-{quote(self.name, safe='')}"  # several nodes may share a home

    @property
    def history_folder(self) -> Path | None:
        """The part of the audit trail that has old log entries."""
        return self.audit_folder and self.audit_folder / "changes"

    @property
    def s3_endpoint(self) -> str:
        """The URL at which clients reach this node's S3 gateway; empty: it has none."""
        if not self.s3.listen:
            return ""
        host, _, port = self.s3.listen.rpartition(":")
        if names := [name for name in self.s3.names if "*" not in name]:
            host = f"[{names[0]}]" if ":" in names[0] else names[0]
        elif host in ("0.0.0.0", "[::]"):
            own = self.advertise or self.listen
            host = socket.gethostname() if is_loopback(own) else own.rpartition(":")[0]
        return f"{'https' if self.s3.uses_tls else 'http'}://{host}:{port}"

    def class_of(self, disk: Path) -> str:
        """The class that `disk_classes` names for a disk, or for the nearest folder above it; else empty."""
        return _nearest(dict(self.disk_classes), disk)

    def drive_of(self, disk: Path) -> str:
        """As `class_of`, for `disk_drives`."""
        return _nearest(dict(self.disk_drives), disk)

    def class_problems(self) -> list[str]:
        """About folders in `disk_classes` or `disk_drives` that hold no disk. One may be added later."""
        above = {each for disk in self.disks for each in (disk.absolute(), *disk.absolute().parents)}
        return [
            f"{folder} in `{key}` is neither in `disks` nor above one, so no disk gets {name} from it"
            for key, named in (("disk_classes", self.disk_classes), ("disk_drives", self.disk_drives))
            for folder, name in named
            if folder not in above
        ]

    def stream_addresses(self) -> list[str]:
        """Where the stream server listens."""
        return [*([f"unix:{self.unix_socket}"] if self.unix_socket else []), self.listen]


def _nearest(named: dict[Path, str], disk: Path) -> str:
    return next((named[each] for each in (disk, *disk.parents) if each in named), "")


def load_node_config(
    file: Path | None, *, environment: Mapping[str, str] | None = None, overrides: Iterable[Override] = ()
) -> NodeConfig:
    """Read a node's configuration. Raises ConfigError, a line for each problem."""
    config = load(
        NodeConfig,
        file=file,
        environment=os.environ if environment is None else environment,
        prefix=ENVIRONMENT_PREFIX,
        overrides=overrides,
    )
    if config.metadata.automatic and config.metadata.engine == "etcd":
        raise ConfigError(
            f"{file or 'metadata'}: with `automatic` the cluster chooses the engine: leave it out"
        )
    return config
