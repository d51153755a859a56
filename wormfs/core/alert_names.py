"""The names of all alerts. docs/monitoring/README.md says when each one fires."""

from typing import Literal, get_args

AlertName = Literal[
    "BackupOld",
    "BackupStale",
    "CannotWrite",
    "CatalogOld",
    "CertificateExpires",
    "CreditsLow",
    "CreditsOut",
    "DataUnreadable",
    "DiskFailing",
    "DiskFull",
    "DiskOffline",
    "DiskSlow",
    "DiskSuspect",
    "EtcdMemberDown",
    "EtcdSpaceLow",
    "FewMetadataCopies",
    "JobStuck",
    "KeyMissing",
    "MetadataDamaged",
    "NoMaster",
    "NoRedundancy",
    "NodeOffline",
    "OidcFailing",
    "OldClients",
    "RepairStuck",
    "ReplicaBehind",
    "S3Failing",
    "ScrubFoundDamage",
    "SpaceLow",
    "SpaceRunsOut",
    "Unhealthy",
    "WorkerFailing",
]
ALERT_NAMES: tuple[str, ...] = get_args(AlertName)
