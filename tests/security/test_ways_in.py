"""Each way into a closed cluster, tried against a real node. Whoever has no right is refused, and noted."""

import datetime
import json
import ssl
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import grpc
import pytest
import trio
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from tests.security.by_hand import CALL_S, connected, nobody
from tests.security.closed_node import ClosedNode, closed_node
from tests.support.clusters.harness import run, wait_until
from wormfs.core.auth.identities import Kind
from wormfs.core.errors import (
    CapabilityError,
    NotPermittedError,
    RefusedError,
    UnavailableError,
    WormError,
)
from wormfs.rpc import methods as m
from wormfs.rpc.grpc_client import GrpcClient
from wormfs.rpc.v1 import access_pb2, cluster_pb2, filesystem_pb2, metadata_pb2
from wormfs.security.ca import CertificateAuthority, PrivateKey

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]
INSIDE, OUTSIDE = b"for the laptop " * 20_000, b"for nobody else " * 20_000
MAP = cluster_pb2.GetClusterMapRequest()


@pytest.fixture(scope="module")
def node(short_folder: Callable[[], Path]) -> Iterator[ClosedNode]:
    """A cluster with /shared/file, in a share that the laptop may use, and /secret."""
    folder = short_folder()
    with closed_node(folder / "c", disks=3) as made:
        for name, content in (("file", INSIDE), ("secret", OUTSIDE)):
            (folder / name).write_bytes(content)
        made.wormfs("mkdir", "/shared")
        made.wormfs("put", folder / "file", "/shared/file")
        made.wormfs("put", folder / "secret", "/secret")
        made.wormfs("share", "create", "/shared")
        made.wormfs("share", "grant", "shared", "laptop", "--only")
        yield made


def trail_of(node: ClosedNode) -> str:
    """The node's audit trail."""
    return "".join(path.read_text("utf-8") for path in (node.folder / "home").glob("audit-*/*.jsonl"))


def is_noted(node: ClosedNode, who: str, why: str) -> None:
    """Wait until the audit trail has a refusal of somebody."""

    def found() -> bool:
        records = [json.loads(line) for line in trail_of(node).splitlines()]
        return any(who in line and why in line for line in map(json.dumps, records) if "refus" in line)

    wait_until(found, f"the audit trail says that {who or 'somebody'} was refused: {why}")


async def test_who_shows_no_certificate_is_refused(node: ClosedNode) -> None:
    for tls in (None, nobody()):
        async with connected(node.streams, tls) as client:
            with pytest.raises(NotPermittedError, match="needs an identity"):
                await client.call(m.CLUSTER_GET_CLUSTER_MAP, MAP)
    is_noted(node, "127.0.0.1", "identity")


async def test_tls_1_2_is_refused(node: ClosedNode) -> None:
    with pytest.raises(UnavailableError):
        async with connected(node.streams, nobody(ssl.TLSVersion.TLSv1_2)) as client:
            await client.call(m.CLUSTER_GET_CLUSTER_MAP, MAP)
    is_noted(node, "127.0.0.1", "TLS")


@pytest.mark.parametrize(
    ("name", "arguments", "why"),
    [
        ("expired", {"made": datetime.timedelta(days=3)}, "expired"),
        (
            "stranger",
            {"authority": CertificateAuthority.form("another", datetime.datetime.now(datetime.UTC))},
            "cluster",
        ),
    ],
)
async def test_a_certificate_that_is_not_valid_is_refused(
    node: ClosedNode, name: str, arguments: dict[str, Any], why: str
) -> None:
    machine = node.machine(Kind.CLIENT, name, **arguments)
    with pytest.raises(UnavailableError, match=why):
        async with connected(node.streams, machine.client_context()) as client:
            await client.call(m.CLUSTER_GET_CLUSTER_MAP, MAP)
    is_noted(node, "127.0.0.1", why)


async def test_a_client_is_no_node(node: ClosedNode) -> None:
    desktop = node.machine(Kind.CLIENT, "desktop")
    async with connected(node.streams, desktop.client_context()) as client:
        await client.call(m.CLUSTER_GET_CLUSTER_MAP, MAP)
        for method in (m.CHUNKS_DELETE_CHUNKS, m.CLUSTER_REGISTER_NODE, m.ENROLLMENT_GET_AUTHORITY):
            with pytest.raises(RefusedError):
                await client.call(method, method.request())
        with pytest.raises(RefusedError):
            await client.call(m.CLUSTER_SET_POLICY, m.CLUSTER_SET_POLICY.request())
    is_noted(node, "client/desktop", "DeleteChunks")


async def test_a_machine_bound_to_a_share_gets_no_byte_from_outside(node: ClosedNode) -> None:
    laptop = node.machine(Kind.CLIENT, "laptop")
    async with (
        connected(node.local) as root,
        connected(node.streams, laptop.client_context()) as client,
    ):
        secret, inside = await root.find(b"/secret"), await root.find(b"/shared/file")
        (hidden, *_) = (await root.call(m.METADATA_GET_FILE_MAP, _map_of(secret))).stripes
        (other, *_) = (await root.call(m.METADATA_GET_FILE_MAP, _map_of(inside))).stripes
        assert not hidden.capability
        assert not other.capability
        await client.begin()
        with pytest.raises(RefusedError):
            await client.call(m.METADATA_OPEN_FILE, metadata_pb2.OpenFileRequest(inode=secret))
        with pytest.raises(RefusedError):
            await client.call(m.METADATA_GET_FILE_MAP, _map_of(secret))
        opened = await client.call(m.METADATA_OPEN_FILE, metadata_pb2.OpenFileRequest(inode=inside))
        own = opened.stripes[0]
        found = await client.first_chunk(inside, own, own.capability)
        assert found == INSIDE[: len(found)]
        for inode, stripe, capability in (
            (secret, hidden, own.capability),
            (secret, hidden, b""),
            (inside, own, b""),
            (inside, hidden, own.capability),
        ):
            with pytest.raises(CapabilityError):
                await client.first_chunk(inode, stripe, capability)
    desktop = node.machine(Kind.CLIENT, "phone")
    node.wormfs("share", "grant", "shared", "phone", "--only")
    async with connected(node.streams, desktop.client_context()) as thief:
        with pytest.raises(CapabilityError):
            await thief.first_chunk(inside, own, own.capability)
    is_noted(node, "client/laptop", "may not read chunks")


def _map_of(inode: int) -> metadata_pb2.GetFileMapRequest:
    return metadata_pb2.GetFileMapRequest(inode=inode)


async def test_a_revoked_identity_loses_its_open_files_within_two_seconds(node: ClosedNode) -> None:
    tablet = node.machine(Kind.CLIENT, "tablet", made=datetime.timedelta(seconds=2))
    async with connected(node.streams, tablet.client_context()) as client:
        await client.begin()
        inode = await client.find(b"/secret")
        await client.call(m.METADATA_OPEN_FILE, metadata_pb2.OpenFileRequest(inode=inode, write=True))
        await trio.to_thread.run_sync(node.wormfs, "security", "revoke", "client/tablet")
        with trio.fail_after(2):
            await client.closed.wait()
    async with connected(node.streams, tablet.client_context()) as client:
        with pytest.raises(RefusedError, match="was revoked"):
            await client.begin()
    is_noted(node, "client/tablet", "revoked")


async def test_the_grpc_port_is_closed_too(node: ClosedNode) -> None:
    def ask(channel: grpc.Channel) -> None:
        with channel:
            call = channel.unary_unary(f"/{m.CLUSTER_GET_CLUSTER_MAP.name}", None, None)
            call(MAP.SerializeToString(), timeout=CALL_S)

    with pytest.raises(grpc.RpcError) as caught:
        await trio.to_thread.run_sync(ask, grpc.insecure_channel(node.grpc))
    assert caught.value.code() == grpc.StatusCode.UNAVAILABLE


def test_a_token_is_used_by_one_machine(node: ClosedNode, tmp_path: Path) -> None:
    token = node.wormfs("token", "create", "--name", "camera").splitlines()[0]
    point = tmp_path / "mnt"
    point.mkdir()
    results = []
    for name in ("owner", "thief"):
        config = node.config_of(tmp_path / name)
        done = run("mount", point, "--config", config, "--join", token, "--log-file", tmp_path / "log")
        results.append((done.returncode, done.stderr))
        run("umount", point)
    assert results[0][0] == 0
    assert results[1][0] == 1
    assert "client/camera has used join token" in results[1][1]
    is_noted(node, "127.0.0.1", "has used join token")


async def test_nobody_uses_the_session_of_another_machine(node: ClosedNode) -> None:
    laptop = node.machine(Kind.CLIENT, "laptop").client_context()
    async with connected(node.local) as root, connected(node.streams, laptop) as thief:
        session = (await root.begin()).session_id
        resuming = metadata_pb2.OpenSessionRequest(session_id=session, attempt=9)
        assert (await thief.call(m.METADATA_OPEN_SESSION, resuming)).session_id != session
        resuming.session_id = (await thief.begin()).session_id
        phone = node.machine(Kind.CLIENT, "telephone").client_context()
        async with connected(node.streams, phone) as other:
            with pytest.raises(RefusedError, match="belongs to client/laptop"):
                await other.call(m.METADATA_OPEN_SESSION, resuming)
        for method in (m.METADATA_CLOSE_SESSION, m.METADATA_RENEW_SESSION, m.METADATA_CLOSE_FILES):
            with pytest.raises(UnavailableError):
                await thief.call(method, method.request(session_id=session))
        inside = await root.find(b"/shared/file")
        thief.session = session
        with pytest.raises(UnavailableError):
            await thief.call(m.METADATA_GET_ATTR, filesystem_pb2.GetAttrRequest(inode=inside))
        assert (await root.call(m.METADATA_GET_ATTR, filesystem_pb2.GetAttrRequest(inode=1))).attributes


async def test_a_machine_bound_to_a_share_sees_nothing_else_over_grpc(node: ClosedNode) -> None:
    laptop = node.machine(Kind.CLIENT, "laptop")
    async with connected(node.local) as root:
        secret = await root.find(b"/secret")

    def ask(method: m.Method[Any, Any], **fields: Any) -> Any:
        with GrpcClient(node.grpc, laptop) as client:
            return client.call(method, method.request(**fields), timeout_s=CALL_S)

    found = await trio.to_thread.run_sync(partial(ask, m.FILESYSTEM_RESOLVE, path=b"/file"))
    assert found.attributes.size_bytes == len(INSIDE)
    for method, fields in (
        (m.FILESYSTEM_RESOLVE, {"path": b"/secret"}),
        (m.FILESYSTEM_RESOLVE, {"path": b"/../secret"}),
        (m.FILESYSTEM_LOOKUP, {"parent": 1, "name": b".."}),
        (m.FILESYSTEM_GET_ATTR, {"inode": secret}),
        (m.FILESYSTEM_OPEN, {"inode": secret}),
        (m.FILESYSTEM_LINK, {"inode": secret, "parent": 1, "name": b"mine"}),
        (m.FILESYSTEM_RENAME, {"parent": 1, "name": b"file", "new_parent": secret, "new_name": b"x"}),
    ):
        with pytest.raises(WormError):
            print(await trio.to_thread.run_sync(partial(ask, method, **fields)))


def test_a_machine_bound_to_a_share_finds_only_that_share(node: ClosedNode) -> None:
    node.wormfs("mkdir", "/other")
    node.wormfs("share", "create", "/other")
    with GrpcClient(node.grpc, node.machine(Kind.CLIENT, "laptop")) as client:
        find = partial(client.call, m.CLUSTER_FIND_SHARE, timeout_s=CALL_S)
        assert find(m.CLUSTER_FIND_SHARE.request(name="shared")).name == "shared"
        with pytest.raises(WormError, match="has no grant"):
            find(m.CLUSTER_FIND_SHARE.request(name="other"))
    node.wormfs("share", "remove", "other")


def test_other_users_of_a_server_read_no_name_and_no_byte(node: ClosedNode) -> None:
    node.wormfs("mkdir", "/name-of-a-folder")
    old = node.folder / "disk-1" / "metadata"
    backup = node.folder / "backup-for-root"
    node.wormfs("metadata", "backup", backup)
    assert b"name-of-a-folder" in backup.read_bytes()
    command = ["grep", "-rlE", "name-of-a-folder|PRIVATE KEY|for nobody else", str(node.folder)]
    found = subprocess.run(
        command, check=False, user=65534, group=65534, extra_groups=[], capture_output=True, text=True
    )
    assert found.stdout == ""
    assert "metadata: Permission denied" in found.stderr
    assert old.stat().st_mode & 0o077 == 0


def test_secrets_are_in_no_log_and_no_backup(node: ClosedNode, tmp_path: Path) -> None:
    """This comes last: the other tests have used them."""
    token = node.wormfs("token", "create").splitlines()[0]
    node.wormfs("metadata", "backup", tmp_path / "backup")
    pems = [*node.folder.glob("*/identity.pem"), node.folder / "security" / "authority.pem"]
    table = access_pb2.AccessTable.FromString((node.folder / "security" / "access").read_bytes())
    secrets = [token.rpartition(".")[2].encode(), *(key.secret for key in table.keys)]
    for pem in pems:
        key = load_pem_private_key(pem.read_bytes(), password=None)
        assert isinstance(key, PrivateKey)
        secrets += [pem.read_bytes().splitlines()[1], key.private_numbers().private_value.to_bytes(32, "big")]
    assert len(secrets) > 10
    backup = (tmp_path / "backup").read_bytes()
    assert b"client/laptop" in backup  # plain text: a secret would be found
    told = node.wormfs("status", "--json") + node.wormfs("token", "list", "--json")
    places = {"--json": told.encode(), "the backup": backup}
    for file, content in node.written().items():
        if "disk-" in str(file) or file == node.log or file.suffix == ".jsonl":
            places[str(file)] = content
    assert len(places) > 5
    for place, content in places.items():
        for secret in secrets:
            assert secret not in content, place
            assert secret.hex().encode() not in content, place
