"""The admin operations (node/admin) that need no code of their own here: one line for each."""

from fastapi import APIRouter

from wormfs.rpc import methods as m
from wormfs.web.api.operation_routes import Route, add_route

_DIRECTORY = {"path": "/photos"}
_FILE = {"path": "/photos/beach.jpg"}
_POLICY = {**_DIRECTORY, "policy": {"k": 4, "m": 2}}
_RULE = {**_DIRECTORY, "mode": "governance", "period_s": 2592000}
_GRANT = {"user": {"identity": "client/laptop", "read_only": True}}
_KEY = {"name": "anna/backup", "role": "viewer", "valid_s": 31536000}
_OWN_KEY = {"name": "backup", "role": "none", "valid_s": 31536000}
_SILENCE = {"name": "NodeOffline", "for_s": 7200}
_TOKEN = {"kind": "client", "valid_s": 86400}
_PURCHASE = {"units": 754974720, "request_id": "order-17"}
_PAYMENT = {"to": "ben", **_PURCHASE}
_HOUR = {"nodes": ["server-2"], "for_s": 3600}
_MEMBER = {"address": "10.0.0.4:2379"}

ROUTES = {
    "cluster": (
        Route("DELETE /disks/{disk}", m.CLUSTER_FORGET_DISK, "Forget a lost disk"),
        Route("GET /ok-to-stop", m.MAINTENANCE_CHECK_STOP, "Check whether nodes may stop", slow=True),
        Route("POST /maintenance", m.MAINTENANCE_BEGIN_MAINTENANCE, "Begin a maintenance", _HOUR, slow=True),
        Route("DELETE /maintenance", m.MAINTENANCE_END_MAINTENANCE, "End a maintenance"),
        Route("DELETE /nodes/{name}", m.SERVERS_REMOVE_NODE, "Remove a node for good", slow=True),
        Route("GET /members/layout", m.SERVERS_GET_LAYOUT, "Show which servers keep the metadata"),
        Route("POST /members", m.CLUSTER_ADD_LOG_MEMBER, "Add an etcd member", _MEMBER, slow=True),
        Route("DELETE /members/{address}", m.CLUSTER_REMOVE_LOG_MEMBER, "Remove an etcd member", slow=True),
    ),
    "integrity": (
        Route("POST /repair", m.CLUSTER_REPAIR_NOW, "Rebuild offline disks now"),
        Route("GET /loss", m.LOSS_COUNT_LOSS, "Count the stripes that need offline disks", slow=True),
        Route("GET /loss/files", m.LOSS_LIST_LOST_FILES, "List the files that cannot be read whole"),
        Route("POST /loss/accept", m.LOSS_ACCEPT_LOSS, "Accept a loss", {"disks": [3, 4, 5]}, slow=True),
        Route("GET /upgrade", m.CLUSTER_LIST_FEATURES, "List the features, and who lacks them"),
        Route("POST /upgrade/finalize", m.CLUSTER_FINALIZE_UPGRADE, "Enable all features, for good"),
        Route("GET /workers", m.CLUSTER_LIST_WORKERS, "List the background workers of all nodes"),
        Route("GET /jobs", m.CLUSTER_LIST_JOBS, "List jobs"),
        Route("POST /jobs/{kind}", m.CLUSTER_START_JOB, "Start a scrub, rebalance, drain or conversion"),
        Route("DELETE /jobs/{kind}", m.CLUSTER_CANCEL_JOBS, "Cancel jobs"),
        Route("POST /metadata/verify", m.CLUSTER_VERIFY_METADATA, "Compare the replicas", slow=True),
    ),
    "clients": (
        Route("GET /clients", m.CLIENTS_LIST_CLIENTS, "List the connected mounts and programs"),
        Route("DELETE /clients/{id}", m.CLIENTS_EVICT_CLIENT, "Evict a client", slow=True),
        Route("GET /locks", m.CLIENTS_LIST_FILE_LOCKS, "List the holders and waiters of file locks"),
    ),
    "config": (
        Route("GET /config", m.CONFIG_LIST_CONFIG, "List the settings of the cluster"),
        Route("PATCH /config", m.CONFIG_CHANGE_CONFIG, "Change settings of the cluster", slow=True),
    ),
    "policies": (
        Route("GET /policies", m.CLUSTER_LIST_POLICIES, "List policies"),
        Route("PUT /policies", m.CLUSTER_SET_POLICY, "Set a policy", _POLICY),
        Route("DELETE /policies", m.CLUSTER_SET_POLICY, "Unset a policy", _DIRECTORY),
    ),
    "space": (
        Route("GET /usage", m.SPACE_GET_USAGE, "Count what a directory takes and saves", slow=True),
        Route("GET /settings", m.SPACE_LIST_SETTINGS, "List settings for compression and dedup"),
        Route("PATCH /settings", m.SPACE_SET_SETTINGS, "Change settings", _DIRECTORY),
    ),
    "hosts": (
        Route("GET /hosts", m.HOSTS_LIST_HOSTS, "List hosted disks, with reputation and history"),
        Route("DELETE /hosts/{disk}/history", m.HOSTS_PARDON, "Forget the history of a hosted disk"),
    ),
    "buckets": (
        Route("GET /buckets", m.BUCKETS_LIST_BUCKETS, "List the S3 buckets that you may use"),
        Route("POST /buckets", m.BUCKETS_CREATE_BUCKET, "Create a bucket", {"name": "backups"}),
        Route("DELETE /buckets/{name}", m.BUCKETS_DELETE_BUCKET, "Remove an empty bucket"),
        Route("POST /buckets/{name}/encrypt", m.BUCKETS_ENCRYPT_BUCKET, "Encrypt an empty bucket"),
    ),
    "quotas": (
        Route("GET /quotas", m.QUOTAS_LIST_QUOTAS, "List quotas"),
        Route("PUT /quotas", m.QUOTAS_SET_QUOTA, "Set or remove a quota"),
    ),
    "retention": (
        Route("GET /retention", m.RETENTION_GET_RETENTION, "Get the lock and the rule at a path", _FILE),
        Route("GET /retention/rules", m.RETENTION_LIST_RULES, "List retention rules"),
        Route("PUT /retention/rules", m.RETENTION_SET_RULE, "Set a retention rule", _RULE),
        Route("DELETE /retention/rules", m.RETENTION_SET_RULE, "Remove a retention rule", _DIRECTORY),
        Route("GET /retention/files", m.RETENTION_LIST_SEALED, "List sealed files"),
        Route("POST /retention/locks/{action}", m.RETENTION_CHANGE_LOCK, "Change locks", slow=True),
        Route("POST /retention/adopt", m.RETENTION_ADOPT, "Adopt locks of a copy", _DIRECTORY, slow=True),
    ),
    "credits": (
        Route("GET /credits", m.STORAGECREDITS_GET_BALANCE, "Get a balance"),
        Route("GET /credits/accounts", m.STORAGECREDITS_LIST_BALANCES, "List balances"),
        Route("GET /credits/statements", m.STORAGECREDITS_LIST_STATEMENTS, "List daily statements"),
        Route("GET /credits/payments", m.STORAGECREDITS_LIST_PAYMENTS, "List payments"),
        Route("POST /credits/transfers", m.STORAGECREDITS_TRANSFER, "Transfer credits", _PAYMENT),
        Route("POST /credits/purchases", m.STORAGECREDITS_PURCHASE, "Buy credits", _PURCHASE),
        Route("POST /credits/gifts", m.STORAGECREDITS_GIVE, "Give credits", _PAYMENT),
        Route("PUT /shares/{share}/payer", m.STORAGECREDITS_SET_PAYER, "Set the payer of a share"),
    ),
    "files": (
        Route("GET /files/chunks", m.CLUSTER_LOCATE, "Locate the chunks of a file", _FILE),
        Route("GET /files/locks", m.CLUSTER_LIST_LOCKS, "List the locks of a file", _FILE),
    ),
    "shares": (
        Route("GET /shares", m.CLUSTER_LIST_SHARES, "List shares"),
        Route("POST /shares", m.CLUSTER_CREATE_SHARE, "Create a share", {"name": "photos", **_DIRECTORY}),
        Route("DELETE /shares/{name}", m.CLUSTER_REMOVE_SHARE, "Remove a share"),
        Route("POST /shares/{name}/grants", m.CLUSTER_GRANT_SHARE, "Grant a share", _GRANT),
        Route("DELETE /shares/{name}/grants/{identity:path}", m.CLUSTER_REVOKE_SHARE, "Revoke a grant"),
        Route("POST /keys/rotate", m.CLUSTER_ROTATE_KEY, "Rotate an encryption key"),
    ),
    "snapshots": (
        Route("GET /snapshots", m.SNAPSHOTS_LIST_SNAPSHOTS, "List snapshots"),
        Route("POST /snapshots", m.SNAPSHOTS_CREATE_SNAPSHOT, "Take a snapshot", slow=True),
        Route("DELETE /snapshots/{name}", m.SNAPSHOTS_DELETE_SNAPSHOT, "Delete a snapshot", slow=True),
        Route("GET /snapshots/{old}/diff", m.SNAPSHOTS_DIFF, "List what changed since a snapshot"),
        Route("POST /snapshots/{name}/restore", m.SNAPSHOTS_RESTORE, "Restore a path", _DIRECTORY),
        Route("POST /clones", m.SNAPSHOTS_CLONE, "Clone a tree", {"source": "/vm/base", "target": "/vm/new"}),
        Route(
            "PUT /snapshot-schedule", m.SNAPSHOTS_SET_SCHEDULE, "Set the schedule", {"schedule": "daily=7"}
        ),
    ),
    "trash": (
        Route("GET /trash", m.TRASH_GET_TRASH_STATUS, "Get the times and sizes of the trash"),
        Route("PUT /trash", m.TRASH_SET_TRASH, "Set how long deleted files are kept"),
        Route("DELETE /trash", m.TRASH_EMPTY_TRASH, "Remove entries of the trash for good"),
    ),
    "machines": (
        Route("GET /tokens", m.ENROLLMENT_LIST_TOKENS, "List join tokens"),
        Route("POST /tokens", m.ENROLLMENT_CREATE_TOKEN, "Create a join token", _TOKEN),
        Route("DELETE /tokens/{number}", m.ENROLLMENT_REVOKE_TOKEN, "Revoke a join token"),
        Route("GET /identities", m.ENROLLMENT_GET_IDENTITIES, "List machines and CAs"),
        Route("DELETE /identities/{identity:path}", m.ACCESS_REVOKE, "Revoke a machine"),
        Route("GET /rights", m.ACCESS_LIST_RIGHTS, "List rights"),
        Route("PATCH /rights/{identity:path}", m.ACCESS_SET_RIGHTS, "Change rights"),
        Route("POST /security/rotate", m.ENROLLMENT_ROTATE, "Rotate the CA"),
        Route("POST /security/enforce", m.ACCESS_ENFORCE, "Close an open cluster"),
    ),
    "users": (
        Route("GET /users", m.ACCOUNTS_LIST_ACCOUNTS, "List users"),
        Route("DELETE /users/{name}", m.ACCOUNTS_REMOVE_ACCOUNT, "Remove a user"),
        Route("GET /logins", m.ACCOUNTS_LIST_LOGINS, "List logins"),
        Route("DELETE /logins/{account}", m.ACCOUNTS_END_LOGINS, "End logins"),
        Route("GET /api-keys", m.ACCOUNTS_LIST_KEYS, "List API keys"),
        Route("POST /api-keys", m.ACCOUNTS_CREATE_KEY, "Create an API key", _KEY),
        Route("DELETE /api-keys/{name:path}", m.ACCOUNTS_REVOKE_KEY, "Revoke an API key"),
    ),
    "s3": (
        Route("GET /s3-keys", m.S3KEYS_LIST_S3_KEYS, "List S3 keys"),
        Route("POST /s3-keys", m.S3KEYS_CREATE_S3_KEY, "Create an S3 key", {"name": "anna/restic"}),
        Route("DELETE /s3-keys/{name:path}", m.S3KEYS_REVOKE_S3_KEY, "Revoke an S3 key"),
    ),
    "account": (
        Route("GET /account/s3-keys", m.S3KEYS_LIST_OWN_S3_KEYS, "List the own S3 keys"),
        Route(
            "POST /account/s3-keys", m.S3KEYS_CREATE_OWN_S3_KEY, "Create an own S3 key", {"name": "restic"}
        ),
        Route("DELETE /account/s3-keys/{name:path}", m.S3KEYS_REVOKE_OWN_S3_KEY, "Revoke an own S3 key"),
        Route("GET /account/api-keys", m.ACCOUNTS_LIST_OWN_KEYS, "List the own API keys"),
        Route("POST /account/api-keys", m.ACCOUNTS_CREATE_OWN_KEY, "Create an own API key", _OWN_KEY),
        Route("DELETE /account/api-keys/{name:path}", m.ACCOUNTS_REVOKE_OWN_KEY, "Revoke an own API key"),
        Route("DELETE /account/links", m.ACCOUNTS_END_OWN_LINKS, "End all own sharing links"),
        Route("DELETE /account/links/{number}", m.ACCOUNTS_END_OWN_LINK, "Revoke an own sharing link"),
    ),
    "audit": (Route("POST /audit/verify", m.AUDIT_CHECK, "Verify the audit trails", slow=True),),
    "monitoring": (
        Route("GET /activity", m.MONITORING_GET_ACTIVITY, "Get counters of nodes, clients and S3 keys"),
        Route("GET /alerts", m.MONITORING_LIST_ALERTS, "List alerts"),
        Route("POST /alerts/test", m.MONITORING_TEST_ALERT, "Send a test alert"),
        Route("POST /alerts/silences", m.MONITORING_SILENCE_ALERT, "Silence an alert", _SILENCE),
    ),
}

router = APIRouter()
for _tag, _routes in ROUTES.items():
    for _route in _routes:
        add_route(router, _tag, _route)
