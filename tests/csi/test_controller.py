"""The controller: bad requests, lists, and a crash after each of its changes."""

import itertools
import json
from contextlib import suppress

import pytest

from tests.csi.driver import MIB, capability, claim, refused
from tests.support.clusters.harness import run, wait_until
from wormfs.client.calls import Target
from wormfs.core.errors import InvalidError, RefusedError, WormError
from wormfs.csi.controller import Controller
from wormfs.csi.node import NodePlugin
from wormfs.csi.node_keys import NodeKey
from wormfs.csi.volumes import VolumeRecord, Volumes, open_volumes
from wormfs.fs.remote import RemoteBackend
from wormfs.fs.tree import open_tree
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import csi_pb2 as pb

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


def test_a_bad_claim_gets_one_line_and_leaves_nothing(server, controller):
    controller.call("CreateVolume", **claim("good"))
    cases = [
        (claim(""), "INVALID_ARGUMENT", "no name"),
        (claim("bad" * 2000), "INVALID_ARGUMENT", "up to 4095 bytes"),
        (claim("bad", -1), "INVALID_ARGUMENT", "no volume can have"),
        (claim("bad", polcy="2+1"), "INVALID_ARGUMENT", "there are policy, class"),
        (claim("bad", policy="many\n"), "INVALID_ARGUMENT", "such as 4+2"),
        (claim("bad", policy="99999999999+1"), "INVALID_ARGUMENT", "policy"),
        (claim("bad", policy="8+3"), "INVALID_ARGUMENT", "disks"),
        (claim("bad", **{"class": "tape"}), "INVALID_ARGUMENT", "no disk has the class tape"),
        (claim("bad", after="30d"), "INVALID_ARGUMENT", "needs the parameter cold"),
        (claim("bad", compression="gzip"), "INVALID_ARGUMENT", "zstd"),
        (claim("bad", encrypted="maybe"), "INVALID_ARGUMENT", "true or false"),
        (claim("bad") | {"volume_capabilities": [{"block": {}}]}, "INVALID_ARGUMENT", "no block device"),
        (claim("bad") | {"volume_capabilities": [capability(99)]}, "INVALID_ARGUMENT", "access mode"),
        (claim("bad", volume="../kubernetes/good"), "NOT_FOUND", "no volume"),
        (claim("bad", snapshot="monday"), "NOT_FOUND", "monday"),
        (claim("bad", snapshot="csi:none@good"), "NOT_FOUND", "no snapshot"),
        (claim("bad", MIB, volume="good"), "OUT_OF_RANGE", f"{64 * MIB} bytes"),
        (claim("good", 65 * MIB), "ALREADY_EXISTS", "another size"),
        (claim("good", encrypted="true"), "ALREADY_EXISTS", "class"),
    ]
    for fields, code, text in cases:
        with refused(code, text):
            controller.call("CreateVolume", **fields)
    assert "bad" not in server.wormfs("ls", "/kubernetes")
    assert controller.metric('call_failures_total{call="CreateVolume"}') >= len(cases)


@pytest.mark.parametrize(
    ("option", "text"),
    [
        ("noatim", "did you mean noatime"),
        ("suid", "always"),
        ("config=/secret", "config"),
        ('context="a,b', "quote"),
        ('context="a",allow_root="secret"', "allow_root"),
        ("context=a\\,b", "SELinux"),
        ("x-" + "y" * 4096, "4096 bytes"),
    ],
)
def test_every_call_refuses_a_mount_option_with_the_same_words(tmp_path, option, text):
    controller, node = Controller(Target((), 1), b"/"), NodePlugin(tmp_path / "none")
    fields = {"volume_id": "v", "volume_capability": capability("MULTI_NODE_MULTI_WRITER", option)}
    claimed = claim("v") | {"volume_capabilities": [fields["volume_capability"]]}
    said = set()
    for call, request in (
        (controller.create_volume, pb.CreateVolumeRequest(**claimed)),
        (controller.controller_publish_volume, pb.AttachRequest(**fields, node_id="n")),
        (node.node_stage_volume, pb.StageRequest(**fields, staging_target_path="/s")),
    ):
        with pytest.raises(InvalidError, match=text) as caught:
            call(request)
        said.add(caught.value.message)
    assert len(said) == 1
    assert "secret" not in said.pop()


@pytest.mark.parametrize("encrypted", ["false", "true"])
def test_a_copy_that_does_not_fit_is_removed(server, encrypted):
    target, root, source = Target((server.local,), 60), f"/tight-{encrypted}", f"source-{encrypted}"
    controller = Controller(target, root.encode())
    controller.create_volume(pb.CreateVolumeRequest(**claim(source)))
    with open_tree(target) as tree:
        tree.write_file(tree.resolve(f"{root}/{source}/files").inode, b"file", [b"x" * MIB] * 4)
    server.wormfs("quota", "set", root, "--bytes", "5MiB")
    with pytest.raises(WormError, match=r"file: .*quota"):
        controller.create_volume(pb.CreateVolumeRequest(**claim("large", volume=source, encrypted=encrypted)))
    assert "large" not in server.wormfs("ls", root) + server.wormfs("snapshot", "list", "--all")


def test_what_the_driver_did_not_make_is_left_alone(server, controller):
    server.wormfs("mkdir", "-p", "/kubernetes/theirs/files", "/photos")
    server.wormfs("share", "create", "/photos")
    server.wormfs("snapshot", "create", "nightly")
    for name in ("theirs", "photos"):
        with refused("ALREADY_EXISTS"):
            controller.call("CreateVolume", **claim(name))
    server.wormfs("mkdir", "-p", "/kubernetes/empty", "/kubernetes/alike/files")
    server.wormfs("share", "create", "/kubernetes/empty")
    server.wormfs("share", "create", "/kubernetes/alike/files", "--name", "alike")
    for name in ("theirs", "photos", "../photos", ".", "empty", "alike"):
        controller.call("DeleteVolume", volume_id=name)
    controller.call("DeleteSnapshot", snapshot_id="nightly")
    assert "files" in server.wormfs("ls", "/kubernetes/theirs")
    assert {"/photos", "/kubernetes/empty", "/kubernetes/alike/files"} <= {
        *server.wormfs("share", "list").split()
    }
    assert "nightly" in server.wormfs("snapshot", "list", "--all")
    second = run("csi", "controller", "--socket", controller.socket, "--cluster", server.local)
    assert (second.returncode, second.stderr) == (
        2,
        f"wormfs: another process serves {controller.socket}: stop it first\n",
    )


def test_lists_come_in_pages_and_any_name_gets_its_own_id(controller):
    names = ["ü/" * 40 + end for end in "abc"]
    ids = {controller.twice("CreateVolume", **claim(name)).volume.volume_id for name in names}
    first = controller.call("ListVolumes", max_entries=2)
    rest = controller.call("ListVolumes", starting_token=first.next_token)
    listed = [each.volume.volume_id for each in (*first.entries, *rest.entries)]
    assert (len(first.entries), [listed.count(each) for each in ids], rest.next_token) == (2, [1, 1, 1], "")

    taken = [controller.twice("CreateSnapshot", name=each, source_volume_id=each) for each in sorted(ids)]
    assert list(controller.call("ListSnapshots").entries) == taken
    assert list(controller.call("ListSnapshots", source_volume_id=min(ids)).entries) == taken[:1]
    with refused("ALREADY_EXISTS", "another volume"):
        controller.call("CreateSnapshot", name=min(ids), source_volume_id=max(ids))
    assert controller.call("GetCapacity").available_capacity > 0
    reply = controller.call(
        "ValidateVolumeCapabilities", volume_id=min(ids), volume_capabilities=[{"block": {}}]
    )
    assert not reply.HasField("confirmed")


def test_a_node_with_the_name_of_another_gets_neither_its_volume_nor_its_token(controller, tmp_path):
    real, other = (NodeKey(tmp_path / file, "worker." * 30) for file in "ab")
    controller.call("CreateVolume", **claim("once"))
    fields = {"volume_id": "once", "volume_capability": capability("SINGLE_NODE_MULTI_WRITER")}
    (token,) = controller.call(
        "ControllerPublishVolume", node_id=real.node_id, **fields
    ).publish_context.values()
    assert real.decrypt(token).secret not in token + controller.log.read_text()
    with pytest.raises(RefusedError):
        other.decrypt(token)
    with refused("FAILED_PRECONDITION", "ReadWriteMany"):
        controller.call("ControllerPublishVolume", node_id=other.node_id, **fields)


class CrashError(Exception):
    """Like SIGKILL, it runs none of the controller's handlers of errors."""


@pytest.fixture
def crashes_after(monkeypatch):
    """`crashes_after(n, call, request)` ends the call after its nth change. False: it made fewer."""
    left, ask, call = [0], Volumes.ask, RemoteBackend.call

    def count(method, reply):
        if not method.name.partition("/")[2].startswith(("List", "Get", "Lookup", "Read", "Fsync")):
            left[0] -= 1
            if left[0] == 0:
                raise CrashError
        return reply

    async def counted_call(self, method, *arguments):
        return count(method, await call(self, method, *arguments))

    monkeypatch.setattr(
        Volumes, "ask", lambda self, method, **fields: count(method, ask(self, method, **fields))
    )
    monkeypatch.setattr(RemoteBackend, "call", counted_call)

    def crashes(changes, function, request):
        left[0] = changes
        with suppress(CrashError):
            function(request)
        has_crashed, left[0] = left[0] <= 0, 0
        return has_crashed

    return crashes


def test_a_storage_class_chooses_disks_and_a_cold_policy(server, controller):
    name = json.loads(server.wormfs("status", "--json"))["disks"][0]["disk_class"]
    controller.call("CreateVolume", **claim("tiered", cold=f"1+1@{name}", after="30d", **{"class": name}))
    told = server.wormfs("policy", "get", "/kubernetes/tiered/files")
    assert f"2+1@{name}, cold 1+1@{name} after 30 days" in told
    controller.call("DeleteVolume", volume_id="tiered")


def test_a_crash_after_any_change_shows_no_half_volume_and_leaks_nothing(server, crashes_after):
    target = Target((server.local,), 60)
    controller = Controller(target, b"/crashes")
    create = pb.CreateVolumeRequest(**claim("child", volume="parent", policy="1+1", compression="zstd"))
    delete = pb.VolumeId(volume_id="child")
    controller.create_volume(pb.CreateVolumeRequest(**claim("parent")))
    with open_tree(target) as tree, open_volumes(target, b"/crashes") as volumes:
        tree.write_file(tree.resolve("/crashes/parent/files").inode, b"file", [b"content"])

        def is_whole():
            quotas = {
                each.share: (each.bytes_max, each.used_bytes)
                for each in volumes.ask(m.QUOTAS_LIST_QUOTAS).quotas
            }
            return quotas.get("child") == (64 * MIB, 7)

        for changes in itertools.count(1):
            has_crashed = crashes_after(changes, controller.create_volume, create)
            assert volumes.find("child") is None or is_whole()
            controller.create_volume(create)
            assert is_whole()
            assert "child" not in str(volumes.snapshots(""))
            has_crashed |= crashes_after(changes, controller.delete_volume, delete)
            assert volumes.find("child") is None or is_whole()
            controller.delete_volume(delete)
            assert list(tree.page(tree.resolve("/crashes").inode, b"").names) == [b"parent"]
            assert list(volumes.shares()) == ["parent"]
            if not has_crashed:
                break
    assert changes > 10


def test_a_claim_at_its_limit_of_snapshots_blocks_no_other(server, controller):
    controller.call("CreateVolume", **claim("greedy", snapshots="2"))
    controller.call("CreateVolume", **claim("modest"))
    taken = [controller.call("CreateSnapshot", name=name, source_volume_id="greedy") for name in ("g1", "g2")]
    with refused("RESOURCE_EXHAUSTED", "its limit is 2"):
        controller.call("CreateSnapshot", name="g3", source_volume_id="greedy")
    taken.append(controller.call("CreateSnapshot", name="m1", source_volume_id="modest"))
    controller.call("CreateVolume", **claim("twin", volume="greedy"))
    server.wormfs(
        "snapshot", "create", "csi:forged@modest", "--share", "twin", "--note", VolumeRecord(MIB, {}).note
    )
    assert list(controller.call("ListSnapshots", source_volume_id="modest").entries) == taken[2:]
    server.wormfs("snapshot", "remove", "--all", "--share", "twin")
    assert server.wormfs("ls", "/kubernetes/modest/files/.snapshots").count("csi:") == 1
    for each in taken:
        controller.call("DeleteSnapshot", snapshot_id=each.snapshot.snapshot_id)
    for name in ("greedy", "modest", "twin"):
        controller.call("DeleteVolume", volume_id=name)


def test_the_scheduled_snapshots_of_a_deleted_volume_expire(server):
    target = Target((server.local,), 60)
    controller = Controller(target, b"/planned")
    controller.create_volume(pb.CreateVolumeRequest(**claim("planned")))
    with open_tree(target) as tree, open_volumes(target, b"/planned") as volumes:
        tree.write_file(tree.resolve("/planned/planned/files").inode, b"file", [b"content"])
        volumes.ask(m.SNAPSHOTS_SET_SCHEDULE, share="planned", schedule="1s=2")
        wait_until(lambda: volumes.share("planned").snapshot_count, "the first snapshot")
        controller.delete_volume(pb.VolumeId(volume_id="planned"))
        deleted = tree.resolve("/planned/.deleted").inode
        wait_until(lambda: volumes.remove_retired() or not tree.page(deleted, b"").names, "all have expired")


def test_a_deleted_volume_comes_back_under_its_name_after_any_crash(server, crashes_after):
    target = Target((server.local,), 60)
    controller = Controller(target, b"/again")
    controller.create_volume(pb.CreateVolumeRequest(**claim("again")))
    with open_tree(target) as tree, open_volumes(target, b"/again") as volumes:
        tree.write_file(tree.resolve("/again/again/files").inode, b"file", [b"content"])
        for changes in itertools.count(1):
            request = pb.CreateSnapshotRequest(name=f"s{changes}", source_volume_id="again")
            taken = pb.SnapshotId(snapshot_id=controller.create_snapshot(request).snapshot.snapshot_id)
            has_crashed = crashes_after(changes, controller.delete_volume, pb.VolumeId(volume_id="again"))
            controller.delete_volume(pb.VolumeId(volume_id="again"))
            (kept,) = tree.page(tree.resolve("/again/.deleted").inode, b"").names
            assert not tree.page(tree.resolve(b"/again/.deleted/" + kept).inode, b"").names
            controller.create_volume(pb.CreateVolumeRequest(**claim("again", snapshot=taken.snapshot_id)))
            assert b"".join(tree.read_file(tree.resolve("/again/again/files/file").inode, 99)) == b"content"
            has_crashed |= crashes_after(changes, controller.delete_snapshot, taken)
            controller.delete_snapshot(taken)
            assert not tree.page(tree.resolve("/again/.deleted").inode, b"").names
            assert "removed-" not in str(volumes.ask(m.CLUSTER_LIST_SHARES))
            if not has_crashed:
                break
    assert changes > 5


def test_a_snapshot_of_the_whole_cluster_from_before_the_upgrade_still_works(server, monkeypatch):
    target = Target((server.local,), 60)
    controller = Controller(target, b"/older")
    controller.create_volume(pb.CreateVolumeRequest(**claim("older")))
    with open_tree(target) as tree:
        tree.write_file(tree.resolve("/older/older/files").inode, b"file", [b"content"])
        with monkeypatch.context() as before:
            before.setattr(Volumes, "_has", lambda *_: False)
            taken = controller.create_snapshot(pb.CreateSnapshotRequest(name="o", source_volume_id="older"))
        assert b"csi:o@older" in tree.page(tree.resolve("/.snapshots").inode, b"").names
        controller.delete_volume(pb.VolumeId(volume_id="older"))
        assert list(controller.list_snapshots(pb.ListSnapshotsRequest()).entries) == [taken]
        controller.create_volume(pb.CreateVolumeRequest(**claim("newer", snapshot="csi:o@older")))
        assert b"".join(tree.read_file(tree.resolve("/older/newer/files/file").inode, 99)) == b"content"
        controller.delete_snapshot(pb.SnapshotId(snapshot_id="csi:o@older"))
        assert b"csi:o@older" not in tree.page(tree.resolve("/.snapshots").inode, b"").names
