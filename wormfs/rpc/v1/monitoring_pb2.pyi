from wormfs.rpc.v1 import types_pb2 as _types_pb2
from wormfs.rpc.v1 import cluster_pb2 as _cluster_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class GetMetricsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class MetricsReply(_message.Message):
    __slots__ = ("text", "content_type")
    TEXT_FIELD_NUMBER: _ClassVar[int]
    CONTENT_TYPE_FIELD_NUMBER: _ClassVar[int]
    text: str
    content_type: str
    def __init__(self, text: _Optional[str] = ..., content_type: _Optional[str] = ...) -> None: ...

class GetActivityRequest(_message.Message):
    __slots__ = ("local", "past")
    LOCAL_FIELD_NUMBER: _ClassVar[int]
    PAST_FIELD_NUMBER: _ClassVar[int]
    local: bool
    past: bool
    def __init__(self, local: _Optional[bool] = ..., past: _Optional[bool] = ...) -> None: ...

class ActivityReply(_message.Message):
    __slots__ = ("nodes", "mounts", "bounds_s", "s3")
    NODES_FIELD_NUMBER: _ClassVar[int]
    MOUNTS_FIELD_NUMBER: _ClassVar[int]
    BOUNDS_S_FIELD_NUMBER: _ClassVar[int]
    S3_FIELD_NUMBER: _ClassVar[int]
    nodes: _containers.RepeatedCompositeFieldContainer[Activity]
    mounts: _containers.RepeatedCompositeFieldContainer[Activity]
    bounds_s: _containers.RepeatedScalarFieldContainer[float]
    s3: _containers.RepeatedCompositeFieldContainer[Activity]
    def __init__(self, nodes: _Optional[_Iterable[_Union[Activity, _Mapping]]] = ..., mounts: _Optional[_Iterable[_Union[Activity, _Mapping]]] = ..., bounds_s: _Optional[_Iterable[float]] = ..., s3: _Optional[_Iterable[_Union[Activity, _Mapping]]] = ...) -> None: ...

class Activity(_message.Message):
    __slots__ = ("name", "problem", "master", "time_ns", "uptime_s", "operations", "read_bytes", "written_bytes", "loop_lag_s", "cpu_s", "memory_bytes", "identity", "past", "client_id", "kind", "share", "s3_key", "to_cluster_bytes", "from_cluster_bytes")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    MASTER_FIELD_NUMBER: _ClassVar[int]
    TIME_NS_FIELD_NUMBER: _ClassVar[int]
    UPTIME_S_FIELD_NUMBER: _ClassVar[int]
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    READ_BYTES_FIELD_NUMBER: _ClassVar[int]
    WRITTEN_BYTES_FIELD_NUMBER: _ClassVar[int]
    LOOP_LAG_S_FIELD_NUMBER: _ClassVar[int]
    CPU_S_FIELD_NUMBER: _ClassVar[int]
    MEMORY_BYTES_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    PAST_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ID_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    S3_KEY_FIELD_NUMBER: _ClassVar[int]
    TO_CLUSTER_BYTES_FIELD_NUMBER: _ClassVar[int]
    FROM_CLUSTER_BYTES_FIELD_NUMBER: _ClassVar[int]
    name: str
    problem: str
    master: bool
    time_ns: int
    uptime_s: float
    operations: _containers.RepeatedCompositeFieldContainer[OperationActivity]
    read_bytes: int
    written_bytes: int
    loop_lag_s: float
    cpu_s: float
    memory_bytes: int
    identity: str
    past: _containers.RepeatedCompositeFieldContainer[ActivitySample]
    client_id: int
    kind: str
    share: str
    s3_key: str
    to_cluster_bytes: int
    from_cluster_bytes: int
    def __init__(self, name: _Optional[str] = ..., problem: _Optional[str] = ..., master: _Optional[bool] = ..., time_ns: _Optional[int] = ..., uptime_s: _Optional[float] = ..., operations: _Optional[_Iterable[_Union[OperationActivity, _Mapping]]] = ..., read_bytes: _Optional[int] = ..., written_bytes: _Optional[int] = ..., loop_lag_s: _Optional[float] = ..., cpu_s: _Optional[float] = ..., memory_bytes: _Optional[int] = ..., identity: _Optional[str] = ..., past: _Optional[_Iterable[_Union[ActivitySample, _Mapping]]] = ..., client_id: _Optional[int] = ..., kind: _Optional[str] = ..., share: _Optional[str] = ..., s3_key: _Optional[str] = ..., to_cluster_bytes: _Optional[int] = ..., from_cluster_bytes: _Optional[int] = ...) -> None: ...

class ActivitySample(_message.Message):
    __slots__ = ("uptime_s", "operations", "read_bytes", "written_bytes", "loop_lag_s", "cpu_s", "memory_bytes", "to_cluster_bytes", "from_cluster_bytes")
    UPTIME_S_FIELD_NUMBER: _ClassVar[int]
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    READ_BYTES_FIELD_NUMBER: _ClassVar[int]
    WRITTEN_BYTES_FIELD_NUMBER: _ClassVar[int]
    LOOP_LAG_S_FIELD_NUMBER: _ClassVar[int]
    CPU_S_FIELD_NUMBER: _ClassVar[int]
    MEMORY_BYTES_FIELD_NUMBER: _ClassVar[int]
    TO_CLUSTER_BYTES_FIELD_NUMBER: _ClassVar[int]
    FROM_CLUSTER_BYTES_FIELD_NUMBER: _ClassVar[int]
    uptime_s: float
    operations: _containers.RepeatedCompositeFieldContainer[OperationActivity]
    read_bytes: int
    written_bytes: int
    loop_lag_s: float
    cpu_s: float
    memory_bytes: int
    to_cluster_bytes: int
    from_cluster_bytes: int
    def __init__(self, uptime_s: _Optional[float] = ..., operations: _Optional[_Iterable[_Union[OperationActivity, _Mapping]]] = ..., read_bytes: _Optional[int] = ..., written_bytes: _Optional[int] = ..., loop_lag_s: _Optional[float] = ..., cpu_s: _Optional[float] = ..., memory_bytes: _Optional[int] = ..., to_cluster_bytes: _Optional[int] = ..., from_cluster_bytes: _Optional[int] = ...) -> None: ...

class OperationActivity(_message.Message):
    __slots__ = ("operation", "count", "total_s", "buckets", "failures", "background")
    OPERATION_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    TOTAL_S_FIELD_NUMBER: _ClassVar[int]
    BUCKETS_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    BACKGROUND_FIELD_NUMBER: _ClassVar[int]
    operation: str
    count: int
    total_s: float
    buckets: _containers.RepeatedScalarFieldContainer[int]
    failures: int
    background: bool
    def __init__(self, operation: _Optional[str] = ..., count: _Optional[int] = ..., total_s: _Optional[float] = ..., buckets: _Optional[_Iterable[int]] = ..., failures: _Optional[int] = ..., background: _Optional[bool] = ...) -> None: ...

class ListAlertsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class AlertsReply(_message.Message):
    __slots__ = ("firing", "resolved", "receivers", "checked_by", "checked_ns", "silences")
    FIRING_FIELD_NUMBER: _ClassVar[int]
    RESOLVED_FIELD_NUMBER: _ClassVar[int]
    RECEIVERS_FIELD_NUMBER: _ClassVar[int]
    CHECKED_BY_FIELD_NUMBER: _ClassVar[int]
    CHECKED_NS_FIELD_NUMBER: _ClassVar[int]
    SILENCES_FIELD_NUMBER: _ClassVar[int]
    firing: _containers.RepeatedCompositeFieldContainer[Alert]
    resolved: _containers.RepeatedCompositeFieldContainer[Alert]
    receivers: _containers.RepeatedCompositeFieldContainer[Receiver]
    checked_by: str
    checked_ns: int
    silences: _containers.RepeatedCompositeFieldContainer[Silence]
    def __init__(self, firing: _Optional[_Iterable[_Union[Alert, _Mapping]]] = ..., resolved: _Optional[_Iterable[_Union[Alert, _Mapping]]] = ..., receivers: _Optional[_Iterable[_Union[Receiver, _Mapping]]] = ..., checked_by: _Optional[str] = ..., checked_ns: _Optional[int] = ..., silences: _Optional[_Iterable[_Union[Silence, _Mapping]]] = ...) -> None: ...

class SilenceAlertRequest(_message.Message):
    __slots__ = ("name", "subject", "for_s")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    FOR_S_FIELD_NUMBER: _ClassVar[int]
    name: str
    subject: str
    for_s: int
    def __init__(self, name: _Optional[str] = ..., subject: _Optional[str] = ..., for_s: _Optional[int] = ...) -> None: ...

class Silence(_message.Message):
    __slots__ = ("name", "subject", "set_ns", "until_ns", "by")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    SET_NS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_NS_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    name: str
    subject: str
    set_ns: int
    until_ns: int
    by: str
    def __init__(self, name: _Optional[str] = ..., subject: _Optional[str] = ..., set_ns: _Optional[int] = ..., until_ns: _Optional[int] = ..., by: _Optional[str] = ...) -> None: ...

class Alert(_message.Message):
    __slots__ = ("name", "subject", "severity", "text", "remedy", "since_ns", "ended_ns")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    SEVERITY_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    REMEDY_FIELD_NUMBER: _ClassVar[int]
    SINCE_NS_FIELD_NUMBER: _ClassVar[int]
    ENDED_NS_FIELD_NUMBER: _ClassVar[int]
    name: str
    subject: str
    severity: str
    text: str
    remedy: str
    since_ns: int
    ended_ns: int
    def __init__(self, name: _Optional[str] = ..., subject: _Optional[str] = ..., severity: _Optional[str] = ..., text: _Optional[str] = ..., remedy: _Optional[str] = ..., since_ns: _Optional[int] = ..., ended_ns: _Optional[int] = ...) -> None: ...

class Receiver(_message.Message):
    __slots__ = ("id", "kind", "target", "nodes", "tried_ns", "problem")
    ID_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    TRIED_NS_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    id: str
    kind: str
    target: str
    nodes: _containers.RepeatedScalarFieldContainer[str]
    tried_ns: int
    problem: str
    def __init__(self, id: _Optional[str] = ..., kind: _Optional[str] = ..., target: _Optional[str] = ..., nodes: _Optional[_Iterable[str]] = ..., tried_ns: _Optional[int] = ..., problem: _Optional[str] = ...) -> None: ...

class TestAlertRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TestAlertReply(_message.Message):
    __slots__ = ("receivers",)
    RECEIVERS_FIELD_NUMBER: _ClassVar[int]
    receivers: _containers.RepeatedCompositeFieldContainer[Receiver]
    def __init__(self, receivers: _Optional[_Iterable[_Union[Receiver, _Mapping]]] = ...) -> None: ...

class BeginBackupRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class BeginBackupReply(_message.Message):
    __slots__ = ("ready",)
    READY_FIELD_NUMBER: _ClassVar[int]
    ready: bool
    def __init__(self, ready: _Optional[bool] = ...) -> None: ...

class NoteBackupRequest(_message.Message):
    __slots__ = ("sequence",)
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    sequence: int
    def __init__(self, sequence: _Optional[int] = ...) -> None: ...

class BackupRecord(_message.Message):
    __slots__ = ("taken_ns", "next_stripe_id", "last_disk", "generation", "stale")
    TAKEN_NS_FIELD_NUMBER: _ClassVar[int]
    NEXT_STRIPE_ID_FIELD_NUMBER: _ClassVar[int]
    LAST_DISK_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    STALE_FIELD_NUMBER: _ClassVar[int]
    taken_ns: int
    next_stripe_id: int
    last_disk: int
    generation: int
    stale: str
    def __init__(self, taken_ns: _Optional[int] = ..., next_stripe_id: _Optional[int] = ..., last_disk: _Optional[int] = ..., generation: _Optional[int] = ..., stale: _Optional[str] = ...) -> None: ...

class GetReportRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ReportReply(_message.Message):
    __slots__ = ("report",)
    REPORT_FIELD_NUMBER: _ClassVar[int]
    report: str
    def __init__(self, report: _Optional[str] = ...) -> None: ...

class Ledger(_message.Message):
    __slots__ = ("cluster_id", "cluster_name", "entries", "receivers", "space", "backup_ns", "nodes", "checked_by", "checked_ns", "backup", "silences")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_NAME_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    RECEIVERS_FIELD_NUMBER: _ClassVar[int]
    SPACE_FIELD_NUMBER: _ClassVar[int]
    BACKUP_NS_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    CHECKED_BY_FIELD_NUMBER: _ClassVar[int]
    CHECKED_NS_FIELD_NUMBER: _ClassVar[int]
    BACKUP_FIELD_NUMBER: _ClassVar[int]
    SILENCES_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    cluster_name: str
    entries: _containers.RepeatedCompositeFieldContainer[LedgerEntry]
    receivers: _containers.RepeatedCompositeFieldContainer[Receiver]
    space: _containers.RepeatedCompositeFieldContainer[SpaceSample]
    backup_ns: int
    nodes: _containers.RepeatedCompositeFieldContainer[_cluster_pb2.NodeInfo]
    checked_by: str
    checked_ns: int
    backup: BackupRecord
    silences: _containers.RepeatedCompositeFieldContainer[Silence]
    def __init__(self, cluster_id: _Optional[str] = ..., cluster_name: _Optional[str] = ..., entries: _Optional[_Iterable[_Union[LedgerEntry, _Mapping]]] = ..., receivers: _Optional[_Iterable[_Union[Receiver, _Mapping]]] = ..., space: _Optional[_Iterable[_Union[SpaceSample, _Mapping]]] = ..., backup_ns: _Optional[int] = ..., nodes: _Optional[_Iterable[_Union[_cluster_pb2.NodeInfo, _Mapping]]] = ..., checked_by: _Optional[str] = ..., checked_ns: _Optional[int] = ..., backup: _Optional[_Union[BackupRecord, _Mapping]] = ..., silences: _Optional[_Iterable[_Union[Silence, _Mapping]]] = ...) -> None: ...

class LedgerEntry(_message.Message):
    __slots__ = ("alert", "told")
    ALERT_FIELD_NUMBER: _ClassVar[int]
    TOLD_FIELD_NUMBER: _ClassVar[int]
    alert: Alert
    told: _containers.RepeatedCompositeFieldContainer[Told]
    def __init__(self, alert: _Optional[_Union[Alert, _Mapping]] = ..., told: _Optional[_Iterable[_Union[Told, _Mapping]]] = ...) -> None: ...

class Told(_message.Message):
    __slots__ = ("receiver", "time_ns", "resolved")
    RECEIVER_FIELD_NUMBER: _ClassVar[int]
    TIME_NS_FIELD_NUMBER: _ClassVar[int]
    RESOLVED_FIELD_NUMBER: _ClassVar[int]
    receiver: str
    time_ns: int
    resolved: bool
    def __init__(self, receiver: _Optional[str] = ..., time_ns: _Optional[int] = ..., resolved: _Optional[bool] = ...) -> None: ...

class SpaceSample(_message.Message):
    __slots__ = ("time_s", "used_bytes", "disks_key")
    TIME_S_FIELD_NUMBER: _ClassVar[int]
    USED_BYTES_FIELD_NUMBER: _ClassVar[int]
    DISKS_KEY_FIELD_NUMBER: _ClassVar[int]
    time_s: int
    used_bytes: int
    disks_key: int
    def __init__(self, time_s: _Optional[int] = ..., used_bytes: _Optional[int] = ..., disks_key: _Optional[int] = ...) -> None: ...

class LedgerCopy(_message.Message):
    __slots__ = ("ledger", "node", "started_ns", "receivers", "certificate_ends_s")
    LEDGER_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    STARTED_NS_FIELD_NUMBER: _ClassVar[int]
    RECEIVERS_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_ENDS_S_FIELD_NUMBER: _ClassVar[int]
    ledger: Ledger
    node: str
    started_ns: int
    receivers: _containers.RepeatedCompositeFieldContainer[Receiver]
    certificate_ends_s: int
    def __init__(self, ledger: _Optional[_Union[Ledger, _Mapping]] = ..., node: _Optional[str] = ..., started_ns: _Optional[int] = ..., receivers: _Optional[_Iterable[_Union[Receiver, _Mapping]]] = ..., certificate_ends_s: _Optional[int] = ...) -> None: ...

class DeliverRequest(_message.Message):
    __slots__ = ("receiver", "cluster_name", "alerts")
    RECEIVER_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_NAME_FIELD_NUMBER: _ClassVar[int]
    ALERTS_FIELD_NUMBER: _ClassVar[int]
    receiver: str
    cluster_name: str
    alerts: _containers.RepeatedCompositeFieldContainer[Alert]
    def __init__(self, receiver: _Optional[str] = ..., cluster_name: _Optional[str] = ..., alerts: _Optional[_Iterable[_Union[Alert, _Mapping]]] = ...) -> None: ...
