"""Which methods answer whom. Whoever adds a method must say here what keeps machines in their shares."""

FOR_ALL = {
    "Enrollment": "GetTrusted Join Renew",
}
"""Strangers may call these."""
FOR_BOUND_MACHINES = {
    **FOR_ALL,
    # Nodes ask for a capability, which the master gives out with the stripes of a file.
    # Held files have secret names, and count against a limit for the identity.
    "Chunks": "Echo FlushChunks GetChunk HoldFile PutChunk PutPack PutStripe ReleaseFiles",
    # Addresses, disks and free space: clients need them to reach the chunks.
    # FindShare names only a granted share.
    "Cluster": "GetClusterMap FindShare",
    # node/admin/trash.py begins at the root of a granted share, and shows only that share's entries.
    "Trash": "ListTrash Undelete",
    # A link to a hosted node, which asks for capabilities as every node does.
    "Relays": "Reach",
    # A gateway has a session for each of these machines. The master checks its requests, as those below.
    "FileSystem": "Allocate CopyRange Create Flush Fsync GetAttr GetXattr Link ListXattrs Lookup MakeNode "
    "Open Read ReadChanges ReadDir ReadLink ReadStream Release RemoveDir RemoveXattr Rename Resolve Seek "
    "SetAttr SetXattr StatFs Unlink Write WriteStream CreateUnnamed Publish",
    # Four are about the caller's own session only: CloseSession, RecallDone, Sync, and GetShareKeys, which
    # leaves out other shares. For the rest master/share_gate.py checks all inodes that are named.
    "Metadata": "AcquireLock AcquireWriteLease AllocateStripes ChangeLocks CloseFiles CloseSession "
    "AppendSlices CommitSyncs CommitWrite FindLock GetAttr GetFileMap GetShareKeys GetXattr Link "
    "ListXattrs Lookup "
    "MakeNode OpenFile OpenSession PunchHole ReadDir ReadLink ReadTree RecallDone RemoveDir "
    "RemoveXattr Rename RenewSession SetAttr SetXattr ShareRange StatFs Sync TellReads "
    "ReadChanges TakeCredit TellUnsaved TellUsed Unlink RemoveDirIf RenameIf UnlinkIf Publish "
    "ConfigureBucket DeleteObjects FindObject ListObjects PutObject UpdateObject "
    # master/delegated_gate.py checks each own command in the same way.
    "ConfirmOwn TakeExclusive TellOwn",
}
"""A machine that is bound to shares, and has no role, may call these."""
FOR_OTHERS = {
    "Access": "Enforce FetchTable Forward ListRights Revoke SetRights",
    "Accounts": "AddAccount CreateKey EndLogins FindLogin ListAccounts ListKeys ListLogins LogIn "
    "RemoveAccount RevokeKey SetPassword SignUp "
    "AddOwnLink CreateOwnKey EndOwnLink EndOwnLinks ListLinks ListOwnKeys RevokeOwnKey SetOwnPassword",
    "Audit": "Check CheckTrail ReadPast ReadTrail Search",
    "Catalog": "PutCatalogChunk TrimCatalog",
    "Clients": "EvictClient ListClients ListFileLocks",
    "Config": "ChangeConfig GetOidcLabel ListConfig",
    "Maintenance": "BeginMaintenance CheckStop EndMaintenance",
    "DiskHealth": "ExchangeDiskRecords",
    "Chunks": "CheckChunks DeleteChunks FetchFile ForwardChunk ListChunks",
    "Cluster": "CancelJobs CreateShare ForgetDisk Fsck GetLogMembers GetPolicy GetStatus GrantShare "
    "Heartbeat ListJobs ListPolicies ListShares Locate RegisterNode RemoveShare RepairNow "
    "RevokeShare RotateKey SetPolicy StartJob VerifyMetadata AddLogMember RemoveLogMember ListLocks "
    "ListWorkers ListFeatures FinalizeUpgrade RenameShare",
    "Enrollment": "AddEnrolled CreateToken GetAuthority GetIdentities ListTokens RevokeToken Rotate",
    # Users, who have no certificate, may call most of these for their own account.
    "StorageCredits": "GetBalance Give ListBalances ListPayments ListStatements Purchase SetPayer Transfer",
    "Hosts": "ListHosts Pardon",
    "Loss": "AcceptLoss CountLoss ListLostFiles",
    "Proofs": "Prove",
    "Monitoring": "BeginBackup Deliver GetActivity GetMetrics GetReport ListAlerts NoteBackup ShareLedger "
    "SilenceAlert TestAlert GetWorkers",
    "Mirrors": "AddMirror CreateMirrorToken FailBackMirror ListMirrors PromoteMirror RemoveMirror RemovePeer "
    "SetMirror SwitchMirror VerifyMirror",
    "Oidc": "BeginLogin CheckToken FinishLogin",
    "OwnDisks": "AddDisk DetachDisk",
    "People": "Admit CallFor LogOut",
    "Buckets": "CreateBucket DeleteBucket EncryptBucket GetBucket GetEventSource ListBuckets ReadEvents",
    "S3Gateways": "AddS3Counts NoteS3Refusal",
    "S3Keys": "CreateOwnS3Key CreateS3Key FindS3Key ListOwnS3Keys ListS3Keys RevokeOwnS3Key RevokeS3Key",
    "Snapshots": "Clone CreateSnapshot DeleteSnapshot Diff DiffFile ListSnapshots Restore SetLimit "
    "SetSchedule",
    "Trash": "EmptyTrash GetTrashStatus SetTrash",
    "Quotas": "ListQuotas SetQuota",
    "Retention": "Adopt ChangeLock GetRetention ListRules ListSealed SetRule",
    "Rebuilds": "ReadChunks RebuildChunks",
    "Relays": "Attach DialBack",
    "Replication": "Acknowledge Digest Follow GetDurable GetSnapshot ScrubMetadata",
    "Servers": "Exchange GetLayout RemoveNode",
    "Space": "GetUsage ListSettings SetSettings",
}
"""Only machines with a role, administrators or nodes may call these."""


def names(services: dict[str, str]) -> set[str]:
    """`Service/Method` for each method in a list."""
    return {f"{service}/{name}" for service, methods in services.items() for name in methods.split()}
