from wormfs.rpc.v1 import types_pb2 as _types_pb2
from wormfs.rpc.v1 import chunk_pb2 as _chunk_pb2
from wormfs.rpc.v1 import config_pb2 as _config_pb2
from wormfs.rpc.v1 import disk_care_pb2 as _disk_care_pb2
from wormfs.rpc.v1 import job_pb2 as _job_pb2
from wormfs.rpc.v1 import maintenance_pb2 as _maintenance_pb2
from wormfs.rpc.v1 import mirrors_pb2 as _mirrors_pb2
from wormfs.rpc.v1 import oidc_pb2 as _oidc_pb2
from wormfs.rpc.v1 import s3_gateways_pb2 as _s3_gateways_pb2
from wormfs.rpc.v1 import retention_pb2 as _retention_pb2
from wormfs.rpc.v1 import shares_pb2 as _shares_pb2
from wormfs.rpc.v1 import space_pb2 as _space_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class DiskState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    DISK_STATE_UNSPECIFIED: _ClassVar[DiskState]
    DISK_STATE_ONLINE: _ClassVar[DiskState]
    DISK_STATE_OFFLINE: _ClassVar[DiskState]
DISK_STATE_UNSPECIFIED: DiskState
DISK_STATE_ONLINE: DiskState
DISK_STATE_OFFLINE: DiskState

class DiskInfo(_message.Message):
    __slots__ = ("number", "uuid", "node", "path", "state", "total_bytes", "free_bytes", "problem", "file_system", "slow", "spins", "slowness", "disk_class", "drive", "hardware")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    UUID_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    TOTAL_BYTES_FIELD_NUMBER: _ClassVar[int]
    FREE_BYTES_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    FILE_SYSTEM_FIELD_NUMBER: _ClassVar[int]
    SLOW_FIELD_NUMBER: _ClassVar[int]
    SPINS_FIELD_NUMBER: _ClassVar[int]
    SLOWNESS_FIELD_NUMBER: _ClassVar[int]
    DISK_CLASS_FIELD_NUMBER: _ClassVar[int]
    DRIVE_FIELD_NUMBER: _ClassVar[int]
    HARDWARE_FIELD_NUMBER: _ClassVar[int]
    number: int
    uuid: str
    node: int
    path: str
    state: DiskState
    total_bytes: int
    free_bytes: int
    problem: str
    file_system: str
    slow: bool
    spins: bool
    slowness: float
    disk_class: str
    drive: int
    hardware: DiskHardware
    def __init__(self, number: _Optional[int] = ..., uuid: _Optional[str] = ..., node: _Optional[int] = ..., path: _Optional[str] = ..., state: _Optional[_Union[DiskState, str]] = ..., total_bytes: _Optional[int] = ..., free_bytes: _Optional[int] = ..., problem: _Optional[str] = ..., file_system: _Optional[str] = ..., slow: _Optional[bool] = ..., spins: _Optional[bool] = ..., slowness: _Optional[float] = ..., disk_class: _Optional[str] = ..., drive: _Optional[int] = ..., hardware: _Optional[_Union[DiskHardware, _Mapping]] = ...) -> None: ...

class DiskHardware(_message.Message):
    __slots__ = ("drives", "trial_drives", "file_systems", "folder", "folder_in")
    DRIVES_FIELD_NUMBER: _ClassVar[int]
    TRIAL_DRIVES_FIELD_NUMBER: _ClassVar[int]
    FILE_SYSTEMS_FIELD_NUMBER: _ClassVar[int]
    FOLDER_FIELD_NUMBER: _ClassVar[int]
    FOLDER_IN_FIELD_NUMBER: _ClassVar[int]
    drives: _containers.RepeatedScalarFieldContainer[str]
    trial_drives: _containers.RepeatedScalarFieldContainer[str]
    file_systems: _containers.RepeatedScalarFieldContainer[str]
    folder: str
    folder_in: str
    def __init__(self, drives: _Optional[_Iterable[str]] = ..., trial_drives: _Optional[_Iterable[str]] = ..., file_systems: _Optional[_Iterable[str]] = ..., folder: _Optional[str] = ..., folder_in: _Optional[str] = ...) -> None: ...

class MachineHardware(_message.Message):
    __slots__ = ("boot_times_ns", "is_simulated", "container")
    BOOT_TIMES_NS_FIELD_NUMBER: _ClassVar[int]
    IS_SIMULATED_FIELD_NUMBER: _ClassVar[int]
    CONTAINER_FIELD_NUMBER: _ClassVar[int]
    boot_times_ns: _containers.RepeatedScalarFieldContainer[int]
    is_simulated: bool
    container: int
    def __init__(self, boot_times_ns: _Optional[_Iterable[int]] = ..., is_simulated: _Optional[bool] = ..., container: _Optional[int] = ...) -> None: ...

class NodeInfo(_message.Message):
    __slots__ = ("number", "name", "addresses", "grpc_address", "online", "master", "version", "machine_id", "suspected", "load", "owner", "silent_s", "zone", "server", "machine")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    GRPC_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    ONLINE_FIELD_NUMBER: _ClassVar[int]
    MASTER_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    MACHINE_ID_FIELD_NUMBER: _ClassVar[int]
    SUSPECTED_FIELD_NUMBER: _ClassVar[int]
    LOAD_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    SILENT_S_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    SERVER_FIELD_NUMBER: _ClassVar[int]
    MACHINE_FIELD_NUMBER: _ClassVar[int]
    number: int
    name: str
    addresses: _containers.RepeatedScalarFieldContainer[str]
    grpc_address: str
    online: bool
    master: bool
    version: str
    machine_id: str
    suspected: bool
    load: float
    owner: str
    silent_s: float
    zone: str
    server: str
    machine: int
    def __init__(self, number: _Optional[int] = ..., name: _Optional[str] = ..., addresses: _Optional[_Iterable[str]] = ..., grpc_address: _Optional[str] = ..., online: _Optional[bool] = ..., master: _Optional[bool] = ..., version: _Optional[str] = ..., machine_id: _Optional[str] = ..., suspected: _Optional[bool] = ..., load: _Optional[float] = ..., owner: _Optional[str] = ..., silent_s: _Optional[float] = ..., zone: _Optional[str] = ..., server: _Optional[str] = ..., machine: _Optional[int] = ...) -> None: ...

class GetClusterMapRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ClusterMap(_message.Message):
    __slots__ = ("cluster_id", "name", "version", "nodes", "disks", "policy", "features", "closing", "closed", "generation")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    DISKS_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    FEATURES_FIELD_NUMBER: _ClassVar[int]
    CLOSING_FIELD_NUMBER: _ClassVar[int]
    CLOSED_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    name: str
    version: int
    nodes: _containers.RepeatedCompositeFieldContainer[NodeInfo]
    disks: _containers.RepeatedCompositeFieldContainer[DiskInfo]
    policy: _types_pb2.Policy
    features: _containers.RepeatedScalarFieldContainer[str]
    closing: bool
    closed: bool
    generation: int
    def __init__(self, cluster_id: _Optional[str] = ..., name: _Optional[str] = ..., version: _Optional[int] = ..., nodes: _Optional[_Iterable[_Union[NodeInfo, _Mapping]]] = ..., disks: _Optional[_Iterable[_Union[DiskInfo, _Mapping]]] = ..., policy: _Optional[_Union[_types_pb2.Policy, _Mapping]] = ..., features: _Optional[_Iterable[str]] = ..., closing: _Optional[bool] = ..., closed: _Optional[bool] = ..., generation: _Optional[int] = ...) -> None: ...

class RegisterNodeRequest(_message.Message):
    __slots__ = ("cluster_id", "node", "disks", "hardware", "features")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    DISKS_FIELD_NUMBER: _ClassVar[int]
    HARDWARE_FIELD_NUMBER: _ClassVar[int]
    FEATURES_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    node: NodeInfo
    disks: _containers.RepeatedCompositeFieldContainer[DiskInfo]
    hardware: MachineHardware
    features: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, cluster_id: _Optional[str] = ..., node: _Optional[_Union[NodeInfo, _Mapping]] = ..., disks: _Optional[_Iterable[_Union[DiskInfo, _Mapping]]] = ..., hardware: _Optional[_Union[MachineHardware, _Mapping]] = ..., features: _Optional[_Iterable[str]] = ...) -> None: ...

class RegisterNodeReply(_message.Message):
    __slots__ = ("cluster_id", "node", "disks")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    DISKS_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    node: int
    disks: _containers.RepeatedCompositeFieldContainer[DiskInfo]
    def __init__(self, cluster_id: _Optional[str] = ..., node: _Optional[int] = ..., disks: _Optional[_Iterable[_Union[DiskInfo, _Mapping]]] = ...) -> None: ...

class HeartbeatRequest(_message.Message):
    __slots__ = ("cluster_id", "node", "disks", "damaged", "load", "version", "features", "missing", "may_be_master", "cluster_keys", "identity", "knows_identities", "authority", "plain", "metadata_damage", "access_version", "shortages", "s3", "failing_workers", "metadata_place", "zone", "server", "hardware", "config")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    DISKS_FIELD_NUMBER: _ClassVar[int]
    DAMAGED_FIELD_NUMBER: _ClassVar[int]
    LOAD_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    FEATURES_FIELD_NUMBER: _ClassVar[int]
    MISSING_FIELD_NUMBER: _ClassVar[int]
    MAY_BE_MASTER_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_KEYS_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    KNOWS_IDENTITIES_FIELD_NUMBER: _ClassVar[int]
    AUTHORITY_FIELD_NUMBER: _ClassVar[int]
    PLAIN_FIELD_NUMBER: _ClassVar[int]
    METADATA_DAMAGE_FIELD_NUMBER: _ClassVar[int]
    ACCESS_VERSION_FIELD_NUMBER: _ClassVar[int]
    SHORTAGES_FIELD_NUMBER: _ClassVar[int]
    S3_FIELD_NUMBER: _ClassVar[int]
    FAILING_WORKERS_FIELD_NUMBER: _ClassVar[int]
    METADATA_PLACE_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    SERVER_FIELD_NUMBER: _ClassVar[int]
    HARDWARE_FIELD_NUMBER: _ClassVar[int]
    CONFIG_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    node: int
    disks: _containers.RepeatedCompositeFieldContainer[DiskInfo]
    damaged: _containers.RepeatedCompositeFieldContainer[DamagedChunk]
    load: float
    version: str
    features: _containers.RepeatedScalarFieldContainer[str]
    missing: _containers.RepeatedCompositeFieldContainer[MissingDisk]
    may_be_master: bool
    cluster_keys: _containers.RepeatedScalarFieldContainer[int]
    identity: str
    knows_identities: bool
    authority: str
    plain: _containers.RepeatedScalarFieldContainer[str]
    metadata_damage: str
    access_version: int
    shortages: _containers.RepeatedCompositeFieldContainer[Shortage]
    s3: _s3_gateways_pb2.S3Gateway
    failing_workers: _containers.RepeatedCompositeFieldContainer[FailingWorker]
    metadata_place: MetadataPlace
    zone: str
    server: str
    hardware: MachineHardware
    config: _config_pb2.ConfigReport
    def __init__(self, cluster_id: _Optional[str] = ..., node: _Optional[int] = ..., disks: _Optional[_Iterable[_Union[DiskInfo, _Mapping]]] = ..., damaged: _Optional[_Iterable[_Union[DamagedChunk, _Mapping]]] = ..., load: _Optional[float] = ..., version: _Optional[str] = ..., features: _Optional[_Iterable[str]] = ..., missing: _Optional[_Iterable[_Union[MissingDisk, _Mapping]]] = ..., may_be_master: _Optional[bool] = ..., cluster_keys: _Optional[_Iterable[int]] = ..., identity: _Optional[str] = ..., knows_identities: _Optional[bool] = ..., authority: _Optional[str] = ..., plain: _Optional[_Iterable[str]] = ..., metadata_damage: _Optional[str] = ..., access_version: _Optional[int] = ..., shortages: _Optional[_Iterable[_Union[Shortage, _Mapping]]] = ..., s3: _Optional[_Union[_s3_gateways_pb2.S3Gateway, _Mapping]] = ..., failing_workers: _Optional[_Iterable[_Union[FailingWorker, _Mapping]]] = ..., metadata_place: _Optional[_Union[MetadataPlace, _Mapping]] = ..., zone: _Optional[str] = ..., server: _Optional[str] = ..., hardware: _Optional[_Union[MachineHardware, _Mapping]] = ..., config: _Optional[_Union[_config_pb2.ConfigReport, _Mapping]] = ...) -> None: ...

class MetadataPlace(_message.Message):
    __slots__ = ("node", "folders", "state_folder", "is_fast", "problem", "remedy", "has_failed", "is_full", "hardware")
    NODE_FIELD_NUMBER: _ClassVar[int]
    FOLDERS_FIELD_NUMBER: _ClassVar[int]
    STATE_FOLDER_FIELD_NUMBER: _ClassVar[int]
    IS_FAST_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    REMEDY_FIELD_NUMBER: _ClassVar[int]
    HAS_FAILED_FIELD_NUMBER: _ClassVar[int]
    IS_FULL_FIELD_NUMBER: _ClassVar[int]
    HARDWARE_FIELD_NUMBER: _ClassVar[int]
    node: str
    folders: _containers.RepeatedScalarFieldContainer[str]
    state_folder: str
    is_fast: bool
    problem: str
    remedy: str
    has_failed: bool
    is_full: bool
    hardware: _containers.RepeatedCompositeFieldContainer[FolderHardware]
    def __init__(self, node: _Optional[str] = ..., folders: _Optional[_Iterable[str]] = ..., state_folder: _Optional[str] = ..., is_fast: _Optional[bool] = ..., problem: _Optional[str] = ..., remedy: _Optional[str] = ..., has_failed: _Optional[bool] = ..., is_full: _Optional[bool] = ..., hardware: _Optional[_Iterable[_Union[FolderHardware, _Mapping]]] = ...) -> None: ...

class FolderHardware(_message.Message):
    __slots__ = ("path", "hardware")
    PATH_FIELD_NUMBER: _ClassVar[int]
    HARDWARE_FIELD_NUMBER: _ClassVar[int]
    path: str
    hardware: DiskHardware
    def __init__(self, path: _Optional[str] = ..., hardware: _Optional[_Union[DiskHardware, _Mapping]] = ...) -> None: ...

class Shortage(_message.Message):
    __slots__ = ("subject", "text", "remedy", "is_certificate")
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    REMEDY_FIELD_NUMBER: _ClassVar[int]
    IS_CERTIFICATE_FIELD_NUMBER: _ClassVar[int]
    subject: str
    text: str
    remedy: str
    is_certificate: bool
    def __init__(self, subject: _Optional[str] = ..., text: _Optional[str] = ..., remedy: _Optional[str] = ..., is_certificate: _Optional[bool] = ...) -> None: ...

class MissingDisk(_message.Message):
    __slots__ = ("path", "problem")
    PATH_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    path: str
    problem: str
    def __init__(self, path: _Optional[str] = ..., problem: _Optional[str] = ...) -> None: ...

class DamagedChunk(_message.Message):
    __slots__ = ("disk", "chunk")
    DISK_FIELD_NUMBER: _ClassVar[int]
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    disk: int
    chunk: _chunk_pb2.ChunkId
    def __init__(self, disk: _Optional[int] = ..., chunk: _Optional[_Union[_chunk_pb2.ChunkId, _Mapping]] = ...) -> None: ...

class HeartbeatReply(_message.Message):
    __slots__ = ("known", "access_version", "cluster_keys", "config")
    KNOWN_FIELD_NUMBER: _ClassVar[int]
    ACCESS_VERSION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_KEYS_FIELD_NUMBER: _ClassVar[int]
    CONFIG_FIELD_NUMBER: _ClassVar[int]
    known: bool
    access_version: int
    cluster_keys: _containers.RepeatedScalarFieldContainer[str]
    config: _config_pb2.ConfigCopy
    def __init__(self, known: _Optional[bool] = ..., access_version: _Optional[int] = ..., cluster_keys: _Optional[_Iterable[str]] = ..., config: _Optional[_Union[_config_pb2.ConfigCopy, _Mapping]] = ...) -> None: ...

class ListFeaturesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class FinalizeUpgradeRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class FeaturesReply(_message.Message):
    __slots__ = ("features", "obstacle")
    FEATURES_FIELD_NUMBER: _ClassVar[int]
    OBSTACLE_FIELD_NUMBER: _ClassVar[int]
    features: _containers.RepeatedCompositeFieldContainer[FeatureStatus]
    obstacle: str
    def __init__(self, features: _Optional[_Iterable[_Union[FeatureStatus, _Mapping]]] = ..., obstacle: _Optional[str] = ...) -> None: ...

class FeatureStatus(_message.Message):
    __slots__ = ("name", "description", "release", "state", "older_nodes", "older_clients")
    NAME_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    OLDER_NODES_FIELD_NUMBER: _ClassVar[int]
    OLDER_CLIENTS_FIELD_NUMBER: _ClassVar[int]
    name: str
    description: str
    release: str
    state: str
    older_nodes: _containers.RepeatedScalarFieldContainer[str]
    older_clients: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., description: _Optional[str] = ..., release: _Optional[str] = ..., state: _Optional[str] = ..., older_nodes: _Optional[_Iterable[str]] = ..., older_clients: _Optional[_Iterable[str]] = ...) -> None: ...

class GetStatusRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class StatusReply(_message.Message):
    __slots__ = ("map", "master", "engine", "sequence", "durable_sequence", "session_count", "sessions_without_acls", "waiting_features", "inode_count", "stripe_count", "trash_entry_count", "trash_bytes", "garbage_chunk_count", "missing_chunk_count", "stripes_one_loss_from_loss", "stripes_lost", "stripes_accepted_lost", "savings", "metadata_disks", "metadata_copies_wanted", "warnings", "health", "repair", "replicas", "replicas_needed", "replicas_holding", "log_floor", "log_bytes", "write_disks_needed", "write_disks_usable", "survival", "weak_points", "problems", "room_bytes", "encrypted_room_bytes", "log_members", "policies", "catalog", "disk_health", "jobs", "growth_bytes_per_day", "full_in_s", "backup_ns", "backup_stale", "backup_kept_until_ns", "s3_gateways", "retention", "oidc", "maintenance", "repair_held", "webhooks", "mirrors", "metadata_places", "inline", "classes", "trial", "members_activity")
    MAP_FIELD_NUMBER: _ClassVar[int]
    MASTER_FIELD_NUMBER: _ClassVar[int]
    ENGINE_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    DURABLE_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    SESSION_COUNT_FIELD_NUMBER: _ClassVar[int]
    SESSIONS_WITHOUT_ACLS_FIELD_NUMBER: _ClassVar[int]
    WAITING_FEATURES_FIELD_NUMBER: _ClassVar[int]
    INODE_COUNT_FIELD_NUMBER: _ClassVar[int]
    STRIPE_COUNT_FIELD_NUMBER: _ClassVar[int]
    TRASH_ENTRY_COUNT_FIELD_NUMBER: _ClassVar[int]
    TRASH_BYTES_FIELD_NUMBER: _ClassVar[int]
    GARBAGE_CHUNK_COUNT_FIELD_NUMBER: _ClassVar[int]
    MISSING_CHUNK_COUNT_FIELD_NUMBER: _ClassVar[int]
    STRIPES_ONE_LOSS_FROM_LOSS_FIELD_NUMBER: _ClassVar[int]
    STRIPES_LOST_FIELD_NUMBER: _ClassVar[int]
    STRIPES_ACCEPTED_LOST_FIELD_NUMBER: _ClassVar[int]
    SAVINGS_FIELD_NUMBER: _ClassVar[int]
    METADATA_DISKS_FIELD_NUMBER: _ClassVar[int]
    METADATA_COPIES_WANTED_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    HEALTH_FIELD_NUMBER: _ClassVar[int]
    REPAIR_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_NEEDED_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_HOLDING_FIELD_NUMBER: _ClassVar[int]
    LOG_FLOOR_FIELD_NUMBER: _ClassVar[int]
    LOG_BYTES_FIELD_NUMBER: _ClassVar[int]
    WRITE_DISKS_NEEDED_FIELD_NUMBER: _ClassVar[int]
    WRITE_DISKS_USABLE_FIELD_NUMBER: _ClassVar[int]
    SURVIVAL_FIELD_NUMBER: _ClassVar[int]
    WEAK_POINTS_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    ROOM_BYTES_FIELD_NUMBER: _ClassVar[int]
    ENCRYPTED_ROOM_BYTES_FIELD_NUMBER: _ClassVar[int]
    LOG_MEMBERS_FIELD_NUMBER: _ClassVar[int]
    POLICIES_FIELD_NUMBER: _ClassVar[int]
    CATALOG_FIELD_NUMBER: _ClassVar[int]
    DISK_HEALTH_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    GROWTH_BYTES_PER_DAY_FIELD_NUMBER: _ClassVar[int]
    FULL_IN_S_FIELD_NUMBER: _ClassVar[int]
    BACKUP_NS_FIELD_NUMBER: _ClassVar[int]
    BACKUP_STALE_FIELD_NUMBER: _ClassVar[int]
    BACKUP_KEPT_UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    S3_GATEWAYS_FIELD_NUMBER: _ClassVar[int]
    RETENTION_FIELD_NUMBER: _ClassVar[int]
    OIDC_FIELD_NUMBER: _ClassVar[int]
    MAINTENANCE_FIELD_NUMBER: _ClassVar[int]
    REPAIR_HELD_FIELD_NUMBER: _ClassVar[int]
    WEBHOOKS_FIELD_NUMBER: _ClassVar[int]
    MIRRORS_FIELD_NUMBER: _ClassVar[int]
    METADATA_PLACES_FIELD_NUMBER: _ClassVar[int]
    INLINE_FIELD_NUMBER: _ClassVar[int]
    CLASSES_FIELD_NUMBER: _ClassVar[int]
    TRIAL_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_ACTIVITY_FIELD_NUMBER: _ClassVar[int]
    map: ClusterMap
    master: str
    engine: str
    sequence: int
    durable_sequence: int
    session_count: int
    sessions_without_acls: int
    waiting_features: _containers.RepeatedScalarFieldContainer[str]
    inode_count: int
    stripe_count: int
    trash_entry_count: int
    trash_bytes: int
    garbage_chunk_count: int
    missing_chunk_count: int
    stripes_one_loss_from_loss: int
    stripes_lost: int
    stripes_accepted_lost: int
    savings: _space_pb2.ClusterSavings
    metadata_disks: _containers.RepeatedScalarFieldContainer[str]
    metadata_copies_wanted: int
    warnings: _containers.RepeatedScalarFieldContainer[str]
    health: str
    repair: RepairStatus
    replicas: _containers.RepeatedCompositeFieldContainer[ReplicaStatus]
    replicas_needed: int
    replicas_holding: int
    log_floor: int
    log_bytes: int
    write_disks_needed: int
    write_disks_usable: int
    survival: Survival
    weak_points: _containers.RepeatedCompositeFieldContainer[WeakPoint]
    problems: _containers.RepeatedCompositeFieldContainer[Problem]
    room_bytes: int
    encrypted_room_bytes: int
    log_members: LogMembersReply
    policies: _containers.RepeatedCompositeFieldContainer[PolicyStatus]
    catalog: _disk_care_pb2.CatalogStatus
    disk_health: _containers.RepeatedCompositeFieldContainer[_disk_care_pb2.DiskVerdict]
    jobs: _containers.RepeatedCompositeFieldContainer[_job_pb2.JobReport]
    growth_bytes_per_day: int
    full_in_s: int
    backup_ns: int
    backup_stale: str
    backup_kept_until_ns: int
    s3_gateways: _containers.RepeatedCompositeFieldContainer[_s3_gateways_pb2.S3Gateway]
    retention: _retention_pb2.RetentionFigures
    oidc: _oidc_pb2.OidcStatus
    maintenance: _containers.RepeatedCompositeFieldContainer[_maintenance_pb2.MaintenanceStatus]
    repair_held: bool
    webhooks: _containers.RepeatedCompositeFieldContainer[WebhookStatus]
    mirrors: _containers.RepeatedCompositeFieldContainer[_mirrors_pb2.MirrorStatus]
    metadata_places: _containers.RepeatedCompositeFieldContainer[MetadataPlace]
    inline: InlineStatus
    classes: _containers.RepeatedCompositeFieldContainer[ClassStatus]
    trial: str
    members_activity: str
    def __init__(self, map: _Optional[_Union[ClusterMap, _Mapping]] = ..., master: _Optional[str] = ..., engine: _Optional[str] = ..., sequence: _Optional[int] = ..., durable_sequence: _Optional[int] = ..., session_count: _Optional[int] = ..., sessions_without_acls: _Optional[int] = ..., waiting_features: _Optional[_Iterable[str]] = ..., inode_count: _Optional[int] = ..., stripe_count: _Optional[int] = ..., trash_entry_count: _Optional[int] = ..., trash_bytes: _Optional[int] = ..., garbage_chunk_count: _Optional[int] = ..., missing_chunk_count: _Optional[int] = ..., stripes_one_loss_from_loss: _Optional[int] = ..., stripes_lost: _Optional[int] = ..., stripes_accepted_lost: _Optional[int] = ..., savings: _Optional[_Union[_space_pb2.ClusterSavings, _Mapping]] = ..., metadata_disks: _Optional[_Iterable[str]] = ..., metadata_copies_wanted: _Optional[int] = ..., warnings: _Optional[_Iterable[str]] = ..., health: _Optional[str] = ..., repair: _Optional[_Union[RepairStatus, _Mapping]] = ..., replicas: _Optional[_Iterable[_Union[ReplicaStatus, _Mapping]]] = ..., replicas_needed: _Optional[int] = ..., replicas_holding: _Optional[int] = ..., log_floor: _Optional[int] = ..., log_bytes: _Optional[int] = ..., write_disks_needed: _Optional[int] = ..., write_disks_usable: _Optional[int] = ..., survival: _Optional[_Union[Survival, _Mapping]] = ..., weak_points: _Optional[_Iterable[_Union[WeakPoint, _Mapping]]] = ..., problems: _Optional[_Iterable[_Union[Problem, _Mapping]]] = ..., room_bytes: _Optional[int] = ..., encrypted_room_bytes: _Optional[int] = ..., log_members: _Optional[_Union[LogMembersReply, _Mapping]] = ..., policies: _Optional[_Iterable[_Union[PolicyStatus, _Mapping]]] = ..., catalog: _Optional[_Union[_disk_care_pb2.CatalogStatus, _Mapping]] = ..., disk_health: _Optional[_Iterable[_Union[_disk_care_pb2.DiskVerdict, _Mapping]]] = ..., jobs: _Optional[_Iterable[_Union[_job_pb2.JobReport, _Mapping]]] = ..., growth_bytes_per_day: _Optional[int] = ..., full_in_s: _Optional[int] = ..., backup_ns: _Optional[int] = ..., backup_stale: _Optional[str] = ..., backup_kept_until_ns: _Optional[int] = ..., s3_gateways: _Optional[_Iterable[_Union[_s3_gateways_pb2.S3Gateway, _Mapping]]] = ..., retention: _Optional[_Union[_retention_pb2.RetentionFigures, _Mapping]] = ..., oidc: _Optional[_Union[_oidc_pb2.OidcStatus, _Mapping]] = ..., maintenance: _Optional[_Iterable[_Union[_maintenance_pb2.MaintenanceStatus, _Mapping]]] = ..., repair_held: _Optional[bool] = ..., webhooks: _Optional[_Iterable[_Union[WebhookStatus, _Mapping]]] = ..., mirrors: _Optional[_Iterable[_Union[_mirrors_pb2.MirrorStatus, _Mapping]]] = ..., metadata_places: _Optional[_Iterable[_Union[MetadataPlace, _Mapping]]] = ..., inline: _Optional[_Union[InlineStatus, _Mapping]] = ..., classes: _Optional[_Iterable[_Union[ClassStatus, _Mapping]]] = ..., trial: _Optional[str] = ..., members_activity: _Optional[str] = ...) -> None: ...

class InlineStatus(_message.Message):
    __slots__ = ("total_bytes", "waiting_bytes", "bound_bytes", "held_ms")
    TOTAL_BYTES_FIELD_NUMBER: _ClassVar[int]
    WAITING_BYTES_FIELD_NUMBER: _ClassVar[int]
    BOUND_BYTES_FIELD_NUMBER: _ClassVar[int]
    HELD_MS_FIELD_NUMBER: _ClassVar[int]
    total_bytes: int
    waiting_bytes: int
    bound_bytes: int
    held_ms: int
    def __init__(self, total_bytes: _Optional[int] = ..., waiting_bytes: _Optional[int] = ..., bound_bytes: _Optional[int] = ..., held_ms: _Optional[int] = ...) -> None: ...

class WebhookStatus(_message.Message):
    __slots__ = ("name", "problem", "lag_s", "delivered", "losses", "lost_ns")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    LAG_S_FIELD_NUMBER: _ClassVar[int]
    DELIVERED_FIELD_NUMBER: _ClassVar[int]
    LOSSES_FIELD_NUMBER: _ClassVar[int]
    LOST_NS_FIELD_NUMBER: _ClassVar[int]
    name: str
    problem: str
    lag_s: int
    delivered: int
    losses: int
    lost_ns: int
    def __init__(self, name: _Optional[str] = ..., problem: _Optional[str] = ..., lag_s: _Optional[int] = ..., delivered: _Optional[int] = ..., losses: _Optional[int] = ..., lost_ns: _Optional[int] = ...) -> None: ...

class PolicyStatus(_message.Message):
    __slots__ = ("policy", "stripe_count", "stripes_one_loss_from_loss", "stripes_lost")
    POLICY_FIELD_NUMBER: _ClassVar[int]
    STRIPE_COUNT_FIELD_NUMBER: _ClassVar[int]
    STRIPES_ONE_LOSS_FROM_LOSS_FIELD_NUMBER: _ClassVar[int]
    STRIPES_LOST_FIELD_NUMBER: _ClassVar[int]
    policy: _types_pb2.Policy
    stripe_count: int
    stripes_one_loss_from_loss: int
    stripes_lost: int
    def __init__(self, policy: _Optional[_Union[_types_pb2.Policy, _Mapping]] = ..., stripe_count: _Optional[int] = ..., stripes_one_loss_from_loss: _Optional[int] = ..., stripes_lost: _Optional[int] = ...) -> None: ...

class ClassStatus(_message.Message):
    __slots__ = ("name", "total_bytes", "free_bytes", "spilled_bytes", "spills")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOTAL_BYTES_FIELD_NUMBER: _ClassVar[int]
    FREE_BYTES_FIELD_NUMBER: _ClassVar[int]
    SPILLED_BYTES_FIELD_NUMBER: _ClassVar[int]
    SPILLS_FIELD_NUMBER: _ClassVar[int]
    name: str
    total_bytes: int
    free_bytes: int
    spilled_bytes: int
    spills: bool
    def __init__(self, name: _Optional[str] = ..., total_bytes: _Optional[int] = ..., free_bytes: _Optional[int] = ..., spilled_bytes: _Optional[int] = ..., spills: _Optional[bool] = ...) -> None: ...

class Survival(_message.Message):
    __slots__ = ("disks", "servers", "writable_disks", "writable_servers", "disks_reason", "servers_reason", "zones", "writable_zones", "zones_reason")
    DISKS_FIELD_NUMBER: _ClassVar[int]
    SERVERS_FIELD_NUMBER: _ClassVar[int]
    WRITABLE_DISKS_FIELD_NUMBER: _ClassVar[int]
    WRITABLE_SERVERS_FIELD_NUMBER: _ClassVar[int]
    DISKS_REASON_FIELD_NUMBER: _ClassVar[int]
    SERVERS_REASON_FIELD_NUMBER: _ClassVar[int]
    ZONES_FIELD_NUMBER: _ClassVar[int]
    WRITABLE_ZONES_FIELD_NUMBER: _ClassVar[int]
    ZONES_REASON_FIELD_NUMBER: _ClassVar[int]
    disks: int
    servers: int
    writable_disks: int
    writable_servers: int
    disks_reason: str
    servers_reason: str
    zones: int
    writable_zones: int
    zones_reason: str
    def __init__(self, disks: _Optional[int] = ..., servers: _Optional[int] = ..., writable_disks: _Optional[int] = ..., writable_servers: _Optional[int] = ..., disks_reason: _Optional[str] = ..., servers_reason: _Optional[str] = ..., zones: _Optional[int] = ..., writable_zones: _Optional[int] = ..., zones_reason: _Optional[str] = ...) -> None: ...

class WeakPoint(_message.Message):
    __slots__ = ("node", "disk", "text", "stripe_count")
    NODE_FIELD_NUMBER: _ClassVar[int]
    DISK_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    STRIPE_COUNT_FIELD_NUMBER: _ClassVar[int]
    node: int
    disk: int
    text: str
    stripe_count: int
    def __init__(self, node: _Optional[int] = ..., disk: _Optional[int] = ..., text: _Optional[str] = ..., stripe_count: _Optional[int] = ...) -> None: ...

class Problem(_message.Message):
    __slots__ = ("text", "remedy", "severity", "alert", "subject")
    TEXT_FIELD_NUMBER: _ClassVar[int]
    REMEDY_FIELD_NUMBER: _ClassVar[int]
    SEVERITY_FIELD_NUMBER: _ClassVar[int]
    ALERT_FIELD_NUMBER: _ClassVar[int]
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    text: str
    remedy: str
    severity: str
    alert: str
    subject: str
    def __init__(self, text: _Optional[str] = ..., remedy: _Optional[str] = ..., severity: _Optional[str] = ..., alert: _Optional[str] = ..., subject: _Optional[str] = ...) -> None: ...

class GetLogMembersRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class LogMembersReply(_message.Message):
    __slots__ = ("members", "needed", "joining")
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    NEEDED_FIELD_NUMBER: _ClassVar[int]
    JOINING_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedCompositeFieldContainer[LogMember]
    needed: int
    joining: _containers.RepeatedCompositeFieldContainer[LogMember]
    def __init__(self, members: _Optional[_Iterable[_Union[LogMember, _Mapping]]] = ..., needed: _Optional[int] = ..., joining: _Optional[_Iterable[_Union[LogMember, _Mapping]]] = ...) -> None: ...

class LogMemberRequest(_message.Message):
    __slots__ = ("address",)
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    address: str
    def __init__(self, address: _Optional[str] = ...) -> None: ...

class LogMember(_message.Message):
    __slots__ = ("address", "answers", "problem", "is_diagnosed", "node")
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    ANSWERS_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    IS_DIAGNOSED_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    address: str
    answers: bool
    problem: str
    is_diagnosed: bool
    node: str
    def __init__(self, address: _Optional[str] = ..., answers: _Optional[bool] = ..., problem: _Optional[str] = ..., is_diagnosed: _Optional[bool] = ..., node: _Optional[str] = ...) -> None: ...

class ReplicaStatus(_message.Message):
    __slots__ = ("name", "online", "applied_sequence", "durable_sequence", "lags")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ONLINE_FIELD_NUMBER: _ClassVar[int]
    APPLIED_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    DURABLE_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    LAGS_FIELD_NUMBER: _ClassVar[int]
    name: str
    online: bool
    applied_sequence: int
    durable_sequence: int
    lags: bool
    def __init__(self, name: _Optional[str] = ..., online: _Optional[bool] = ..., applied_sequence: _Optional[int] = ..., durable_sequence: _Optional[int] = ..., lags: _Optional[bool] = ...) -> None: ...

class VerifyMetadataRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class VerifyMetadataReply(_message.Message):
    __slots__ = ("sequence", "replicas")
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    sequence: int
    replicas: _containers.RepeatedCompositeFieldContainer[ReplicaDigest]
    def __init__(self, sequence: _Optional[int] = ..., replicas: _Optional[_Iterable[_Union[ReplicaDigest, _Mapping]]] = ...) -> None: ...

class ReplicaDigest(_message.Message):
    __slots__ = ("name", "digest", "differs", "problem")
    NAME_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    DIFFERS_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    name: str
    digest: str
    differs: bool
    problem: str
    def __init__(self, name: _Optional[str] = ..., digest: _Optional[str] = ..., differs: _Optional[bool] = ..., problem: _Optional[str] = ...) -> None: ...

class RepairStatus(_message.Message):
    __slots__ = ("waiting_stripes", "waiting_bytes", "rebuilt_stripes", "rebuilt_bytes", "widened_stripes", "stuck_stripes", "stuck_reason", "pending_disks", "empty_disks", "pending", "spread")
    WAITING_STRIPES_FIELD_NUMBER: _ClassVar[int]
    WAITING_BYTES_FIELD_NUMBER: _ClassVar[int]
    REBUILT_STRIPES_FIELD_NUMBER: _ClassVar[int]
    REBUILT_BYTES_FIELD_NUMBER: _ClassVar[int]
    WIDENED_STRIPES_FIELD_NUMBER: _ClassVar[int]
    STUCK_STRIPES_FIELD_NUMBER: _ClassVar[int]
    STUCK_REASON_FIELD_NUMBER: _ClassVar[int]
    PENDING_DISKS_FIELD_NUMBER: _ClassVar[int]
    EMPTY_DISKS_FIELD_NUMBER: _ClassVar[int]
    PENDING_FIELD_NUMBER: _ClassVar[int]
    SPREAD_FIELD_NUMBER: _ClassVar[int]
    waiting_stripes: int
    waiting_bytes: int
    rebuilt_stripes: int
    rebuilt_bytes: int
    widened_stripes: int
    stuck_stripes: int
    stuck_reason: str
    pending_disks: int
    empty_disks: _containers.RepeatedScalarFieldContainer[int]
    pending: _containers.RepeatedCompositeFieldContainer[PendingRepair]
    spread: SpreadStatus
    def __init__(self, waiting_stripes: _Optional[int] = ..., waiting_bytes: _Optional[int] = ..., rebuilt_stripes: _Optional[int] = ..., rebuilt_bytes: _Optional[int] = ..., widened_stripes: _Optional[int] = ..., stuck_stripes: _Optional[int] = ..., stuck_reason: _Optional[str] = ..., pending_disks: _Optional[int] = ..., empty_disks: _Optional[_Iterable[int]] = ..., pending: _Optional[_Iterable[_Union[PendingRepair, _Mapping]]] = ..., spread: _Optional[_Union[SpreadStatus, _Mapping]] = ...) -> None: ...

class SpreadStatus(_message.Message):
    __slots__ = ("counting", "crowded_stripes", "exposed_stripes", "stripes_without_space", "mended_stripes", "failure", "waiting_stripes")
    COUNTING_FIELD_NUMBER: _ClassVar[int]
    CROWDED_STRIPES_FIELD_NUMBER: _ClassVar[int]
    EXPOSED_STRIPES_FIELD_NUMBER: _ClassVar[int]
    STRIPES_WITHOUT_SPACE_FIELD_NUMBER: _ClassVar[int]
    MENDED_STRIPES_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    WAITING_STRIPES_FIELD_NUMBER: _ClassVar[int]
    counting: bool
    crowded_stripes: int
    exposed_stripes: int
    stripes_without_space: int
    mended_stripes: int
    failure: str
    waiting_stripes: int
    def __init__(self, counting: _Optional[bool] = ..., crowded_stripes: _Optional[int] = ..., exposed_stripes: _Optional[int] = ..., stripes_without_space: _Optional[int] = ..., mended_stripes: _Optional[int] = ..., failure: _Optional[str] = ..., waiting_stripes: _Optional[int] = ...) -> None: ...

class PendingRepair(_message.Message):
    __slots__ = ("disk", "starts_in_s")
    DISK_FIELD_NUMBER: _ClassVar[int]
    STARTS_IN_S_FIELD_NUMBER: _ClassVar[int]
    disk: int
    starts_in_s: int
    def __init__(self, disk: _Optional[int] = ..., starts_in_s: _Optional[int] = ...) -> None: ...

class RepairNowRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class RepairNowReply(_message.Message):
    __slots__ = ("disks",)
    DISKS_FIELD_NUMBER: _ClassVar[int]
    disks: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, disks: _Optional[_Iterable[int]] = ...) -> None: ...

class StartJobRequest(_message.Message):
    __slots__ = ("kind", "disks", "node", "target", "path", "deep")
    KIND_FIELD_NUMBER: _ClassVar[int]
    DISKS_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    DEEP_FIELD_NUMBER: _ClassVar[int]
    kind: _job_pb2.JobKind
    disks: _containers.RepeatedScalarFieldContainer[int]
    node: str
    target: int
    path: bytes
    deep: bool
    def __init__(self, kind: _Optional[_Union[_job_pb2.JobKind, str]] = ..., disks: _Optional[_Iterable[int]] = ..., node: _Optional[str] = ..., target: _Optional[int] = ..., path: _Optional[bytes] = ..., deep: _Optional[bool] = ...) -> None: ...

class CancelJobsRequest(_message.Message):
    __slots__ = ("kind", "disks", "node", "path")
    KIND_FIELD_NUMBER: _ClassVar[int]
    DISKS_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    kind: _job_pb2.JobKind
    disks: _containers.RepeatedScalarFieldContainer[int]
    node: str
    path: bytes
    def __init__(self, kind: _Optional[_Union[_job_pb2.JobKind, str]] = ..., disks: _Optional[_Iterable[int]] = ..., node: _Optional[str] = ..., path: _Optional[bytes] = ...) -> None: ...

class ListJobsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class JobsReply(_message.Message):
    __slots__ = ("jobs",)
    JOBS_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedCompositeFieldContainer[_job_pb2.JobReport]
    def __init__(self, jobs: _Optional[_Iterable[_Union[_job_pb2.JobReport, _Mapping]]] = ...) -> None: ...

class ForgetDiskRequest(_message.Message):
    __slots__ = ("disk",)
    DISK_FIELD_NUMBER: _ClassVar[int]
    disk: int
    def __init__(self, disk: _Optional[int] = ...) -> None: ...

class GetPolicyRequest(_message.Message):
    __slots__ = ("path",)
    PATH_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    def __init__(self, path: _Optional[bytes] = ...) -> None: ...

class SetPolicyRequest(_message.Message):
    __slots__ = ("policy", "path")
    POLICY_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    policy: _types_pb2.Policy
    path: bytes
    def __init__(self, policy: _Optional[_Union[_types_pb2.Policy, _Mapping]] = ..., path: _Optional[bytes] = ...) -> None: ...

class ListPoliciesRequest(_message.Message):
    __slots__ = ("path",)
    PATH_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    def __init__(self, path: _Optional[bytes] = ...) -> None: ...

class ListPoliciesReply(_message.Message):
    __slots__ = ("policies",)
    POLICIES_FIELD_NUMBER: _ClassVar[int]
    policies: _containers.RepeatedCompositeFieldContainer[DirectoryPolicy]
    def __init__(self, policies: _Optional[_Iterable[_Union[DirectoryPolicy, _Mapping]]] = ...) -> None: ...

class DirectoryPolicy(_message.Message):
    __slots__ = ("path", "policy", "disks", "servers", "zones", "spills")
    PATH_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    DISKS_FIELD_NUMBER: _ClassVar[int]
    SERVERS_FIELD_NUMBER: _ClassVar[int]
    ZONES_FIELD_NUMBER: _ClassVar[int]
    SPILLS_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    policy: _types_pb2.Policy
    disks: int
    servers: int
    zones: int
    spills: bool
    def __init__(self, path: _Optional[bytes] = ..., policy: _Optional[_Union[_types_pb2.Policy, _Mapping]] = ..., disks: _Optional[int] = ..., servers: _Optional[int] = ..., zones: _Optional[int] = ..., spills: _Optional[bool] = ...) -> None: ...

class LocateRequest(_message.Message):
    __slots__ = ("path", "after_index", "limit")
    PATH_FIELD_NUMBER: _ClassVar[int]
    AFTER_INDEX_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    after_index: int
    limit: int
    def __init__(self, path: _Optional[bytes] = ..., after_index: _Optional[int] = ..., limit: _Optional[int] = ...) -> None: ...

class ChunkPlace(_message.Message):
    __slots__ = ("index", "node", "disk", "disk_path", "path", "online")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    DISK_FIELD_NUMBER: _ClassVar[int]
    DISK_PATH_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    ONLINE_FIELD_NUMBER: _ClassVar[int]
    index: int
    node: str
    disk: int
    disk_path: str
    path: str
    online: bool
    def __init__(self, index: _Optional[int] = ..., node: _Optional[str] = ..., disk: _Optional[int] = ..., disk_path: _Optional[str] = ..., path: _Optional[str] = ..., online: _Optional[bool] = ...) -> None: ...

class StripePlace(_message.Message):
    __slots__ = ("stripe", "chunks")
    STRIPE_FIELD_NUMBER: _ClassVar[int]
    CHUNKS_FIELD_NUMBER: _ClassVar[int]
    stripe: _types_pb2.Stripe
    chunks: _containers.RepeatedCompositeFieldContainer[ChunkPlace]
    def __init__(self, stripe: _Optional[_Union[_types_pb2.Stripe, _Mapping]] = ..., chunks: _Optional[_Iterable[_Union[ChunkPlace, _Mapping]]] = ...) -> None: ...

class LocateReply(_message.Message):
    __slots__ = ("attributes", "stripes", "inline_bytes", "end")
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    STRIPES_FIELD_NUMBER: _ClassVar[int]
    INLINE_BYTES_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    attributes: _types_pb2.Attributes
    stripes: _containers.RepeatedCompositeFieldContainer[StripePlace]
    inline_bytes: int
    end: bool
    def __init__(self, attributes: _Optional[_Union[_types_pb2.Attributes, _Mapping]] = ..., stripes: _Optional[_Iterable[_Union[StripePlace, _Mapping]]] = ..., inline_bytes: _Optional[int] = ..., end: _Optional[bool] = ...) -> None: ...

class ListLocksRequest(_message.Message):
    __slots__ = ("path",)
    PATH_FIELD_NUMBER: _ClassVar[int]
    path: bytes
    def __init__(self, path: _Optional[bytes] = ...) -> None: ...

class ListLocksReply(_message.Message):
    __slots__ = ("locks",)
    LOCKS_FIELD_NUMBER: _ClassVar[int]
    locks: _containers.RepeatedCompositeFieldContainer[LockHolder]
    def __init__(self, locks: _Optional[_Iterable[_Union[LockHolder, _Mapping]]] = ...) -> None: ...

class LockHolder(_message.Message):
    __slots__ = ("mount", "identity", "pid", "exclusive", "start_bytes", "end_bytes")
    MOUNT_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    PID_FIELD_NUMBER: _ClassVar[int]
    EXCLUSIVE_FIELD_NUMBER: _ClassVar[int]
    START_BYTES_FIELD_NUMBER: _ClassVar[int]
    END_BYTES_FIELD_NUMBER: _ClassVar[int]
    mount: str
    identity: str
    pid: int
    exclusive: bool
    start_bytes: int
    end_bytes: int
    def __init__(self, mount: _Optional[str] = ..., identity: _Optional[str] = ..., pid: _Optional[int] = ..., exclusive: _Optional[bool] = ..., start_bytes: _Optional[int] = ..., end_bytes: _Optional[int] = ...) -> None: ...

class FsckRequest(_message.Message):
    __slots__ = ("verify_data", "collect_unknown")
    VERIFY_DATA_FIELD_NUMBER: _ClassVar[int]
    COLLECT_UNKNOWN_FIELD_NUMBER: _ClassVar[int]
    verify_data: bool
    collect_unknown: bool
    def __init__(self, verify_data: _Optional[bool] = ..., collect_unknown: _Optional[bool] = ...) -> None: ...

class FsckReply(_message.Message):
    __slots__ = ("problem", "kind", "checked", "total", "end")
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    CHECKED_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    problem: str
    kind: str
    checked: int
    total: int
    end: bool
    def __init__(self, problem: _Optional[str] = ..., kind: _Optional[str] = ..., checked: _Optional[int] = ..., total: _Optional[int] = ..., end: _Optional[bool] = ...) -> None: ...

class ListWorkersRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListWorkersReply(_message.Message):
    __slots__ = ("workers", "nodes")
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    workers: _containers.RepeatedCompositeFieldContainer[WorkerStatus]
    nodes: _containers.RepeatedCompositeFieldContainer[NodeWorkers]
    def __init__(self, workers: _Optional[_Iterable[_Union[WorkerStatus, _Mapping]]] = ..., nodes: _Optional[_Iterable[_Union[NodeWorkers, _Mapping]]] = ...) -> None: ...

class NodeWorkers(_message.Message):
    __slots__ = ("name", "workers", "problem")
    NAME_FIELD_NUMBER: _ClassVar[int]
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    name: str
    workers: _containers.RepeatedCompositeFieldContainer[WorkerStatus]
    problem: str
    def __init__(self, name: _Optional[str] = ..., workers: _Optional[_Iterable[_Union[WorkerStatus, _Mapping]]] = ..., problem: _Optional[str] = ...) -> None: ...

class FailingWorker(_message.Message):
    __slots__ = ("name", "unexpected")
    NAME_FIELD_NUMBER: _ClassVar[int]
    UNEXPECTED_FIELD_NUMBER: _ClassVar[int]
    name: str
    unexpected: bool
    def __init__(self, name: _Optional[str] = ..., unexpected: _Optional[bool] = ...) -> None: ...

class WorkerStatus(_message.Message):
    __slots__ = ("name", "purpose", "state", "progress", "round_count", "busy_s", "last_round_ago_s", "failures_in_a_row", "last_error", "last_error_ago_s", "skipped_items")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PURPOSE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    ROUND_COUNT_FIELD_NUMBER: _ClassVar[int]
    BUSY_S_FIELD_NUMBER: _ClassVar[int]
    LAST_ROUND_AGO_S_FIELD_NUMBER: _ClassVar[int]
    FAILURES_IN_A_ROW_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_AGO_S_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_ITEMS_FIELD_NUMBER: _ClassVar[int]
    name: str
    purpose: str
    state: str
    progress: str
    round_count: int
    busy_s: float
    last_round_ago_s: float
    failures_in_a_row: int
    last_error: str
    last_error_ago_s: float
    skipped_items: int
    def __init__(self, name: _Optional[str] = ..., purpose: _Optional[str] = ..., state: _Optional[str] = ..., progress: _Optional[str] = ..., round_count: _Optional[int] = ..., busy_s: _Optional[float] = ..., last_round_ago_s: _Optional[float] = ..., failures_in_a_row: _Optional[int] = ..., last_error: _Optional[str] = ..., last_error_ago_s: _Optional[float] = ..., skipped_items: _Optional[int] = ...) -> None: ...
