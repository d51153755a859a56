"""The admin operations (node/admin) that need no code of their own here: one line for each.

A route's parameters, body and reply follow from the operation's protobuf messages.
"""

import inspect
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, Any

from fastapi import APIRouter, Body, Path, Query, Response
from fastapi.responses import JSONResponse

from wormfs.core.features import check_enabled
from wormfs.daemon.visitors import Visitor
from wormfs.rpc import methods as m
from wormfs.rpc.access_messages import feature_for
from wormfs.rpc.methods import CLUSTER_GET_CLUSTER_MAP, Method
from wormfs.rpc.v1.cluster_pb2 import GetClusterMapRequest
from wormfs.web.api.callers import Caller
from wormfs.web.http.streaming import Writer, WrittenResponse
from wormfs.web.models import comment_of, reply_model, request_model, request_type, to_json, to_message

_SLOW_S = 3600.0
LINES = "application/x-ndjson"
_AS_LINES = ' The answer has one JSON object on each line. It is complete if the last one has `"end": true`.'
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


@dataclass(frozen=True, slots=True)
class Route:
    """One admin operation over HTTP.

    Fields of the request that the path does not name are query parameters of GET and DELETE, else the body.
    """

    place: str
    """Verb and path: `DELETE /disks/{disk}`."""
    method: Method[Any, Any]
    summary: str
    needs: Mapping[str, object] = field(default_factory=dict)
    """The fields that a request must have, each with an example."""
    slow: bool = False
    """It may take longer than a node waits for the master."""


def add_route(router: APIRouter, tag: str, route: Route, *, with_reply_model: bool = True) -> None:
    """Serve the operation with the caller's rights. Only the OpenAPI document needs the reply's model."""
    verb, path = route.place.split()
    method, is_empty = route.method, not route.method.reply.DESCRIPTOR.fields

    async def endpoint(caller: Visitor, body: Any = None, **values: Any) -> Response:
        request = to_message(method.request, dict(body or {}) | values)
        if feature := feature_for(request):
            known = await caller.call(CLUSTER_GET_CLUSTER_MAP, GetClusterMapRequest())
            check_enabled(feature, known.features)
        if method.server_streaming:
            return replies_as_lines(caller, method, request, _SLOW_S)
        if route.slow:
            async with caller.at_master() as master:
                reply, _ = await master.call(method, request, _SLOW_S)
        else:
            reply = await caller.call(method, request)
        return Response(status_code=204) if is_empty else JSONResponse(to_json(reply))

    endpoint.__signature__ = inspect.Signature(_parameters(route))  # type: ignore[attr-defined]
    router.add_api_route(
        path,
        endpoint,
        methods=[verb],
        tags=[tag],
        name=re.sub(r"\W+", "_", route.summary.lower()),
        summary=route.summary,
        description=f"The same as the gRPC method `{method.name}`.{_AS_LINES * method.server_streaming}",
        status_code=204 if is_empty else 200,
        response_model=reply_model(method.reply.DESCRIPTOR) if with_reply_model and not is_empty else None,
    )


def replies_as_lines(caller: Visitor, method: Method[Any, Any], request: Any, timeout_s: float) -> Response:
    """Call a method that has many replies. Each becomes a line of JSON as soon as it comes."""

    async def write(writer: Writer) -> None:
        writer.headers = {"Content-Type": LINES}
        async with caller.at_master() as master:
            await master.stream(
                method,
                request,
                timeout_s,
                lambda reply: writer.write(f"{json.dumps(to_json(reply))}\n".encode()),
            )

    return WrittenResponse(write)


def _parameters(route: Route) -> list[inspect.Parameter]:
    message = route.method.request.DESCRIPTOR
    in_path = frozenset(re.findall(r"{(\w+)", route.place))
    has_body = route.place.startswith(("POST", "PUT", "PATCH"))
    found = [_parameter("caller", Caller, required=True)]
    for each in message.fields:
        if each.name in in_path or not (has_body or each.message_type):
            examples = [route.needs[each.name]] if each.name in route.needs else None
            place = (Path if each.name in in_path else Query)(description=comment_of(each), examples=examples)
            required = each.name in in_path or each.name in route.needs
            found.append(_parameter(each.name, Annotated[request_type(each), place], required=required))
    if has_body and len(message.fields) > len(in_path):
        model = request_model(message, in_path, frozenset(route.needs))
        body = Annotated[model, Body(examples=[dict(route.needs)])]  # type: ignore[valid-type]
        found.append(_parameter("body", body, required=bool(route.needs)))
    return found


def _parameter(name: str, kind: object, *, required: bool) -> inspect.Parameter:
    default = inspect.Parameter.empty if required else None
    return inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, annotation=kind, default=default)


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
        Route(
            "POST /shares/{name}/rename", m.CLUSTER_RENAME_SHARE, "Rename a share", {"new_name": "pictures"}
        ),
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
        Route(
            "PUT /snapshot-limit",
            m.SNAPSHOTS_SET_LIMIT,
            "Set a share's limit",
            {"share": "photos", "limit": 500},
        ),
        Route("POST /clones", m.SNAPSHOTS_CLONE, "Clone a tree", {"source": "/vm/base", "target": "/vm/new"}),
        Route(
            "PUT /snapshot-schedule", m.SNAPSHOTS_SET_SCHEDULE, "Set the schedule", {"schedule": "daily=7"}
        ),
    ),
    "mirrors": (
        Route("GET /mirrors", m.MIRRORS_LIST_MIRRORS, "List mirrors"),
        Route("POST /mirror-tokens", m.MIRRORS_CREATE_MIRROR_TOKEN, "Let another cluster make mirrors"),
        Route("POST /mirrors", m.MIRRORS_ADD_MIRROR, "Add a mirror", {"share": "photos", "token": "backup"}),
        Route("PUT /mirrors/{share}", m.MIRRORS_SET_MIRROR, "Change a mirror"),
        Route("DELETE /mirrors/{share}", m.MIRRORS_REMOVE_MIRROR, "Remove a mirror"),
        Route("POST /mirrors/{share}/promote", m.MIRRORS_PROMOTE_MIRROR, "Make a target writable"),
        Route("POST /mirrors/{share}/switch", m.MIRRORS_SWITCH_MIRROR, "Change the roles of both sites"),
        Route(
            "POST /mirrors/{share}/failback", m.MIRRORS_FAIL_BACK_MIRROR, "Follow a promoted site", slow=True
        ),
        Route("POST /mirrors/{share}/verify", m.MIRRORS_VERIFY_MIRROR, "Compare both sites"),
        Route("DELETE /mirror-peers/{peer}", m.MIRRORS_REMOVE_PEER, "Remove a peer of mirrors"),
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


def make_router(*, with_reply_models: bool) -> APIRouter:
    """A router with all ROUTES."""
    made = APIRouter()
    for tag, routes in ROUTES.items():
        for route in routes:
            add_route(made, tag, route, with_reply_model=with_reply_models)
    return made


router = make_router(with_reply_models=False)
