"""What pods get from the driver's real processes. Nearly every call is made twice."""

import errno
import fcntl
import json
import os
import signal
import stat
from contextlib import closing, suppress

import grpc
import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.csi.driver import MIB, Kubelet, capability, claim, refused
from tests.support.clusters.harness import run, wait_until
from wormfs.client.calls import Target, call_master
from wormfs.csi.node_keys import parse_node_id
from wormfs.rpc.methods import CLUSTER_LIST_SHARES
from wormfs.system.mounts import read_record
from wormfs.system.processes import command_line

pytestmark = [pytest.mark.fuse, pytest.mark.cluster, pytest.mark.timeout(300)]


def fails_with(number):
    return pytest.raises(OSError, match=rf"Errno {number}\]")


def test_two_nodes_share_a_volume_whose_quota_can_grow(server, controller, one, two):
    assert (
        controller.twice("CreateVolume", **claim("web", 2 * MIB, files="50")).volume.capacity_bytes == 2 * MIB
    )
    here, there, data = one.start_pod("web"), two.start_pod("web"), os.urandom(2 * MIB)
    (here / "a").write_bytes(data)
    assert (there / "a").read_bytes() == data
    with fails_with(errno.EDQUOT):
        (there / "b").write_bytes(b"x")

    controller.twice("ControllerExpandVolume", volume_id="web", capacity_range={"required_bytes": 8 * MIB})
    (there / "b").write_bytes(data[:MIB])
    assert (here / "b").read_bytes() == data[:MIB]

    def usage():
        return [(each.total, each.used, each.available) for each in one.stats("web", here).usage]

    wait_until(lambda: usage() == [(8 * MIB, 3 * MIB, 5 * MIB), (50, 2, 48)], "the figures are current")

    reader = one.publish(one.attach("web"), "reader", readonly=True)
    assert (reader / "a").read_bytes() == data
    with fails_with(errno.EROFS):
        (reader / "a").unlink()
    assert ~os.statvfs(here).f_flag & (os.ST_NOSUID | os.ST_NODEV) == 0
    with refused("ALREADY_EXISTS", "another `readonly`"):
        one.publish(one.attach("web"), "reader")
    with refused("FAILED_PRECONDITION", "still mounted"):
        one.plugin.call("NodeUnstageVolume", volume_id="web", staging_target_path=str(one.folder / "web"))
    with refused("FAILED_PRECONDITION", "end its pods"):
        controller.call("DeleteVolume", volume_id="web")

    two.detach("web")  # as Kubernetes does when a node is cut off from it
    with pytest.raises(OSError, match="Errno"), (there / "late").open("wb") as late:
        os.fsync(late.fileno())
    assert sorted(os.listdir(here)) == ["a", "b"]
    one.end_pods("web")
    assert not (one.folder / "logs/web.log").exists()
    with suppress(grpc.RpcError):  # the first call may report that the mount could not flush
        two.end_pods("web")
    two.end_pods("web")
    controller.twice("DeleteVolume", volume_id="web")
    assert "web" not in server.wormfs("share", "list") + server.wormfs("ls", "/kubernetes")


def test_a_node_gets_only_the_shares_of_its_pods(server, controller):
    for name in ("mine", "past"):
        controller.call("CreateVolume", **claim(name))
    with closing(Kubelet(server, controller, "new")) as new:
        past = new.attach("past")
        assert "worm1" not in str(past)
        with refused("PERMISSION_DENIED", "no join token for it"):
            new.plugin.call("NodeStageVolume", **past | {"publish_context": {}})
        new.detach("past")
        with refused("PERMISSION_DENIED", "was revoked"):
            new.plugin.call("NodeStageVolume", **past)

        pod = new.start_pod("mine", "SINGLE_NODE_SINGLE_WRITER", "noexec")
        assert os.statvfs(pod).f_flag & os.ST_NOEXEC
        with refused("FAILED_PRECONDITION", "for one pod"):
            new.publish(new.attach("mine", "SINGLE_NODE_SINGLE_WRITER"), "second")
        with refused("INTERNAL", "may not use the share past"):
            new.plugin.call("NodeStageVolume", **past)
        config = server.config_of(new.folder / parse_node_id(new.node_id).machine)
        assert run("share", "list", "--config", config).returncode == 1
        assert run("mkdir", "/made", "--config", config).returncode == 0
        assert os.listdir(pod) == ["made"]
        new.end_pods("mine")
        assert run("ls", "/", "--config", config).returncode == 1

        new.attach("mine", "MULTI_NODE_READER_ONLY")
        assert run("ls", "/made", "--config", config).returncode == 0
        assert run("mkdir", "/more", "--config", config).returncode == 1


def test_a_volume_keeps_its_id_when_its_share_is_renamed(server, controller, one):
    controller.call("CreateVolume", **claim("renamed"))
    server.wormfs("share", "rename", "renamed", "other-name")
    (one.start_pod("renamed") / "file").write_bytes(b"kept")
    controller.twice(
        "ControllerExpandVolume", volume_id="renamed", capacity_range={"required_bytes": 99 * MIB}
    )
    taken = controller.twice("CreateSnapshot", name="of-renamed", source_volume_id="renamed").snapshot
    controller.twice("CreateVolume", **claim("of-renamed", 99 * MIB, snapshot=taken.snapshot_id))
    assert (one.start_pod("of-renamed") / "file").read_bytes() == b"kept"
    controller.twice("DeleteSnapshot", snapshot_id=taken.snapshot_id)
    for volume in "renamed", "of-renamed":
        one.end_pods(volume)
        controller.twice("DeleteVolume", volume_id=volume)
    assert "renamed" not in server.wormfs("share", "list")


@pytest.mark.parametrize("share", ["photos", pytest.param("b" * 63, marks=pytest.mark.unsampled)])
def test_a_static_volume_is_an_existing_share_and_is_never_deleted(server, controller, one, share):
    server.wormfs("mkdir", "-p", f"/{share}/old")
    server.wormfs("share", "create", f"/{share}")
    controller.call("CreateVolume", **claim("neighbour"))
    fields = {"volume_id": share, "volume_capabilities": [capability()]}
    assert controller.call("ValidateVolumeCapabilities", **fields).HasField("confirmed")
    pod = one.start_pod(share)
    (pod / "old/new").write_bytes(b"kept")
    space, files = one.stats(share, pod).usage
    assert (space.used, space.total - space.available, files.used) == (4, 4, 2)
    for call, fields in (
        ("ControllerExpandVolume", {"volume_id": share, "capacity_range": {"required_bytes": MIB}}),
        ("CreateSnapshot", {"name": "static", "source_volume_id": share}),
        ("CreateVolume", claim("static-copy", volume=share)),
    ):
        with refused("INVALID_ARGUMENT", "static volume"):
            controller.call(call, **fields)
    controller.twice("DeleteVolume", volume_id=share)
    assert (pod / "old/new").read_bytes() == b"kept"
    one.end_pods(share)
    controller.twice("DeleteVolume", volume_id=share)
    (listed,) = [line for line in server.wormfs("share", "list").splitlines() if f"/{share}" in line]
    assert ("csi-one" in listed, share in server.wormfs("quota", "list")) == (False, False)
    assert "new" in server.wormfs("ls", f"/{share}/old")


def test_generic_options_mount_and_the_mount_has_metrics(controller, one):
    options = ("_netdev,nofail", 'context="system_u:object_r:container_file_t:s0:c1,c2"', "x-a=b", "noexec")
    how = ("MULTI_NODE_MULTI_WRITER", *options)
    controller.call("CreateVolume", **claim("seen", MIB) | {"volume_capabilities": [capability(*how)]})
    pod = one.start_pod("seen", *how)
    assert os.statvfs(pod).f_flag & os.ST_NOEXEC
    (pod / "file").write_bytes(bytes(5000))

    def figures():
        families = list(text_string_to_metric_families(one.plugin.get("/metrics")))
        assert len({each.name for each in families}) == len(families)
        samples = [sample for each in families for sample in each.samples]
        return {each.name: each.value for each in samples if each.labels.get("volume") == "seen"}

    wait_until(lambda: figures().get("wormfs_mount_written_bytes_total") == 5000, "the mount is scraped")
    wait_until(lambda: figures().get("process_resident_memory_bytes", 0) > MIB, "its memory is shown")
    assert one.plugin.get("/live") == "ok\n"
    one.end_pods("seen")
    assert not figures()


def test_extended_attributes_fill_a_claim(controller, one):
    controller.call("CreateVolume", **claim("small", MIB))
    pod, stored_bytes = one.start_pod("small"), 0
    with fails_with(errno.EDQUOT):
        for number in range(40):
            (pod / str(number)).touch()
            os.setxattr(pod / str(number), "user.a", bytes(60_000))
            stored_bytes += 60_000
    assert stored_bytes == 17 * 60_000
    assert one.stats("small", pod).usage[0].available < 60_000
    one.end_pods("small")


def tree_of(top):
    found = {}
    for path in (top, *top.rglob("*")):
        has = path.lstat()
        content = path.read_bytes() if stat.S_ISREG(has.st_mode) else path.is_symlink() and path.readlink()
        xattrs = {name: os.getxattr(path, name) for name in os.listxattr(path, follow_symlinks=False)}
        found[path.relative_to(top)] = has.st_mode, has.st_uid, has.st_nlink, has.st_mtime_ns, content, xattrs
    return found


@pytest.mark.parametrize("encrypted", ["false", pytest.param("true", marks=pytest.mark.unsampled)])
def test_a_snapshot_outlives_its_volume_and_its_copy_can_be_cloned(server, controller, one, encrypted):
    first, second, third = (f"{name}-{encrypted}" for name in ("first", "second", "third"))
    controller.call("CreateVolume", **claim(first, encrypted=encrypted))
    pod, mark = one.start_pod(first), os.urandom(32)
    (pod / "dir").mkdir()
    for number in range(12):  # they share a pack
        (pod / "dir" / str(number)).write_bytes(os.urandom(70_000))
    (pod / "large").write_bytes(mark + os.urandom(3 * MIB))
    os.link(pod / "large", pod / "dir/link")
    os.setxattr(pod / "large", "user.a", b"b")
    os.chown(pod / "large", 70, 70)
    os.symlink("large", pod / "symlink")
    os.mkfifo(pod / "pipe")
    before = tree_of(pod)
    taken = controller.twice("CreateSnapshot", name=first, source_volume_id=first).snapshot
    assert (taken.size_bytes, taken.ready_to_use) == (64 * MIB, True)
    (pod / "large").write_bytes(b"later")
    one.end_pods(first)
    controller.call("DeleteVolume", volume_id=first)

    controller.twice("CreateVolume", **claim(second, snapshot=taken.snapshot_id, encrypted=encrypted))
    controller.twice("DeleteSnapshot", snapshot_id=taken.snapshot_id)
    controller.twice(
        "CreateVolume", **claim(third, volume=second, encrypted=encrypted, policy="1+2", compression="zstd")
    )
    controller.call("DeleteVolume", volume_id=second)
    pod = one.start_pod(third)
    assert tree_of(pod) == before
    (pod / "new").write_bytes(b"text " * MIB)
    one.end_pods(third)

    new = f"/kubernetes/{third}/files/new"
    assert "1+2" in server.wormfs("policy", "get", new)
    assert json.loads(server.wormfs("usage", "--json", new))["total"]["disk_bytes"] < MIB
    assert "csi" not in server.wormfs("snapshot", "list", "--all")
    assert any(mark in content for content in server.written().values()) == (encrypted == "false")


def test_a_pod_notices_no_death_of_the_driver_and_no_other_volume(controller, one):
    for name in ("busy", "other"):
        controller.call("CreateVolume", **claim(name))
    pod, written = one.start_pod("busy"), b""
    with (pod / "log").open("wb", buffering=0) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        for process, kill in [
            (one.plugin, False),
            (one.plugin, True),
            (one.mounter, True),
            (controller, True),
        ]:
            process.stop(kill=kill)
            written += (piece := os.urandom(100_000))
            file.write(piece)
            process.start()
            one.attach("other")  # a change of its rights cuts the node's connections
            one.detach("other")
            os.fsync(file.fileno())
        with (pod / "log").open("rb") as second, fails_with(errno.EAGAIN):
            fcntl.flock(second, fcntl.LOCK_EX | fcntl.LOCK_NB)
    with (pod / "log").open("rb") as file:
        read_record(one.folder / "busy").process.send(signal.SIGKILL)
        assert (one.publish(one.attach("busy"), "next") / "log").read_bytes() == written
        assert file.read() == written
    assert os.listdir(pod) == ["log"]
    assert one.plugin.call("NodeGetInfo").node_id == one.node_id
    one.end_pods("busy")


def test_an_ending_mounter_flushes_and_the_next_pod_gets_a_new_mount(controller, one):
    controller.call("CreateVolume", **claim("ended"))
    staged = one.attach("ended")
    pod = one.publish(staged)
    descriptor = os.open(pod / "dirty", os.O_WRONLY | os.O_CREAT)
    os.write(descriptor, b"never synced")
    assert one.mounter.stop() == 0
    wait_until(lambda: one.stats("ended", pod).volume_condition.abnormal, "the mount has ended")
    with suppress(OSError):
        os.close(descriptor)
    assert (one.plugin.metric("mounter_up"), one.plugin.metric("broken_mounts")) == (0, 1)
    with refused("UNAVAILABLE", "the mounter does not answer"), one.plugin.calling("NodeGetInfo") as call:
        call.result()

    one.mounter.start()
    assert (one.publish(staged) / "dirty").read_bytes() == b"never synced"
    assert not one.stats("ended", pod).volume_condition.abnormal
    assert one.plugin.metric("broken_mounts") == 0
    wait_until(lambda: one.plugin.metric("mounter_up") == 1, "the mounter is seen again")
    one.end_pods("ended")


def test_calls_are_finished_after_a_kill_in_their_middle(server, controller, one, rounds):
    def kill_during(plugin, victims, has_begun, call, /, **fields):
        with plugin.calling(call, **fields) as running:
            wait_until(lambda: running.done() or has_begun(), f"{call} has begun")
            for each in victims:
                each.stop(kill=True)
        for each in victims:
            each.start()
        plugin.twice(call, **fields)

    def runs_command():
        lines = [command_line(int(name)) for name in os.listdir("/proc") if name.isdigit()]
        return any(str(one.folder / "copy") in line and {"mount", "umount"} & {*line} for line in lines)

    def find_share():
        listed = call_master(Target((server.local,), 60), CLUSTER_LIST_SHARES, CLUSTER_LIST_SHARES.request())
        return next((each for each in listed.shares if each.name == "copy"), None)

    controller.call("CreateVolume", **claim("origin"))
    origin = one.start_pod("origin")
    for number in range(rounds(40, 300)):
        (origin / str(number)).write_bytes(os.urandom(100))
    for number in range(rounds(1, 6)):
        wanted = claim("copy", volume="origin", encrypted=str(number % 2 == 0))
        kill_during(controller, [controller], find_share, "CreateVolume", **wanted)
        assert find_share().encrypted == (number % 2 == 0)
        staged, both = one.attach("copy"), [one.mounter, one.plugin]
        kill_during(one.plugin, both, runs_command, "NodeStageVolume", **staged)
        assert one.mounts("copy") == [one.folder / "copy"]
        assert tree_of(one.folder / "copy") == tree_of(origin)
        path = staged["staging_target_path"]
        kill_during(
            one.plugin, both, runs_command, "NodeUnstageVolume", volume_id="copy", staging_target_path=path
        )
        one.end_pods("copy")
        kill_during(controller, [controller], lambda: not find_share(), "DeleteVolume", volume_id="copy")
        assert "copy" not in server.wormfs("ls", "/kubernetes") + server.wormfs("snapshot", "list", "--all")
    one.end_pods("origin")
