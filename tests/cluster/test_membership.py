"""`wormfs init`, `join` and `node remove` with real nodes and etcd. `make test-life` does it with systemd."""

import json
import os
import re
import shutil
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from random import Random

import pytest

from tests.cluster.files import LONG_BYTES, SHORT_BYTES, SMALL_BYTES, KnownFiles
from tests.cluster.joined_servers import LIMIT_S, Server
from tests.storm.disks import LoopDisk
from tests.support.clusters.harness import WORMFS, run, run_command, spawn, wait_until
from tests.support.clusters.live_files import contents_under
from wormfs.metadata.log.pointers import is_replica

pytestmark = [pytest.mark.cluster, pytest.mark.fuse, pytest.mark.timeout(600)]
_STEPS_OF_THE_MOVE = (
    "preparing etcd's members",
    "s3 gets an etcd member",
    "the metadata moves there",
    "is in etcd",
)


@pytest.fixture
def servers(tmp_path):
    """Makes servers by number."""
    with ExitStack() as stack:

        def make(number, disk_count=2):
            server = Server(tmp_path, number, disk_count)
            stack.callback(server.end)
            stack.callback(lambda: print(f"--- {server.name}\n{server.text()[-6000:]}"))
            return server

        yield make


@pytest.fixture
def mounted(tmp_path, servers):
    """Mounts the cluster on a server."""
    with ExitStack() as stack:

        def mount(server):
            point = tmp_path / f"mount-{server.name}"
            point.mkdir()
            wait_until(server.status, "there is a master", LIMIT_S)  # a new mount waits for no election
            server.run("mount", point, "--log-file", server.folder / "mount.log")
            stack.callback(run, "umount", "--force", point)
            return point

        yield mount


def _three(servers):
    made = [servers(number) for number in (1, 2, 3)]
    token = made[0].begin("init")["token"]
    for server in made[1:]:
        server.begin("join", token)
    return token, *made


def _files(folder, seed):
    (folder := folder / f"files-{seed}").mkdir()
    return KnownFiles.write(folder, Random(seed), {SMALL_BYTES: 3, SHORT_BYTES: 3, LONG_BYTES // 4: 1})


def _wait_healthy(server):
    def is_done():
        status = server.status()
        return status.get("health") == "healthy" and not [
            job for job in status["jobs"] if job["job"]["state"] == "running"
        ]

    wait_until(is_done, "the cluster is healthy, and has no job", LIMIT_S)
    return server.status()


def test_a_cluster_grows_from_one_disk_to_etcd_and_replaces_its_first_server(servers, mounted):
    one, two, three, four = servers(1, disk_count=1), servers(2), servers(3), servers(4)
    token = one.begin("init")["token"]
    point = mounted(one)
    before = _files(point, 1)
    assert two.begin("join", token)["metadata_servers"] == []
    assert three.begin("join", token)["metadata_servers"] == ["s1", "s2", "s3"]
    assert [each["name"] for each in one.status()["replicas"] if each["online"]] == ["s1", "s2", "s3"]
    after = _files(point, 2)
    status = _wait_healthy(two)
    assert (status["engine"], status["survival"]["servers"]) == ("etcd", 1)
    assert {each["policy"]["m"] for each in status["policies"]} == {2}  # the first files had no parity

    one.kill()
    assert four.begin("join", token, "--replace", "s1", "--cluster", two.host)["metadata_servers"] == [
        "s2",
        "s3",
        "s4",
    ]
    assert [node["name"] for node in _wait_healthy(four)["nodes"]] == ["s2", "s3", "s4"]
    assert sorted(four.members()) == [two.host, three.host, four.host]
    two.kill()  # the mount of the first server goes on with servers that it has never been told of
    _files(point, 3).check()
    before.check()
    after.check()


@pytest.mark.unsampled
def test_a_locked_snapshot_and_the_trash_get_the_parity_of_the_grown_cluster(servers, mounted):
    one, two, three = servers(1), servers(2), servers(3)
    token = one.begin("init")["token"]
    point, random = mounted(one), Random(1)
    contents = {name: random.randbytes(5 << 20) for name in ("purged", "trashed")}

    def write(name):
        with (point / name).open("wb") as file:
            file.write(contents[name])
            file.flush()
            os.fsync(file.fileno())

    def parity(status):
        return {each["policy"]["m"] for each in status["policies"]}

    one.run("trash set", "off")
    write("purged")
    one.run("snapshot create", "first")
    one.run("retention set", "--snapshot", "first", "--mode", "compliance", "--for", "1d", "--yes")
    (point / "purged").unlink()
    one.run("trash set", "24h")
    write("trashed")
    (point / "trashed").unlink()
    for server in (two, three):
        server.begin("join", token)
    status = _wait_healthy(two)
    assert (parity(status), status["survival"]["disks"], status["survival"]["servers"]) == ({2}, 2, 1)
    one.run("undelete", "/trashed")
    assert json.loads(one.run("policy get", "--json", "/trashed"))["policy"]["m"] == 2

    def notes():
        return [each for each in two.status()["problems"] if "earlier policy" in each["text"]]

    assert notes() == []
    two.run("policy set", "/", "3+3", "--cold", "2+3", "--after", "30d")
    (note,) = notes()
    assert "4+2, with less parity than 3+3" in note["text"]
    assert "snapshots" in note["text"]
    before = two.run("policy get", "/")
    two.run("policy set", *note["remedy"].split("`")[1].split()[3:], "--watch")
    wait_until(lambda: parity(two.status()) == {3} and not notes(), "all stripes are converted", LIMIT_S)
    assert two.run("policy get", "/") == before
    one.kill()
    point = mounted(three)
    assert (point / ".snapshots/first/purged").read_bytes() == contents["purged"]
    assert (point / "trashed").read_bytes() == contents["trashed"]


def test_bad_input_changes_nothing(servers, tmp_path):
    one, two, other = servers(1), servers(2), servers(3)
    one.begin("init")
    token = one.run("token create", "--role", "node").strip()
    (tmp_path / "photos").mkdir()
    (tmp_path / "photos/a.jpg").touch()
    files = dict(contents_under(two.folder))

    def refused(server, *words):
        done = server.set_up(*words)
        assert done.returncode in (1, 2)
        assert (done.stdout, done.stderr.count("\n")) == ("", 1), done.stderr
        return done.stderr

    assert "no whole join token" in refused(two, "join", token[:60])
    assert "does not know this join token" in refused(
        two, "join", token.replace("x", "0x", 1), "--cluster", one.host
    )
    assert "No such file" in refused(two, "join", token, "--disks", tmp_path / "none")
    assert "a.jpg" in refused(two, "join", token, "--disks", tmp_path / "photos")
    assert "lies within" in refused(two, "join", token, "--disks", two.disks[0])
    assert "no address or name of this machine" in refused(two, "join", token, "--address", "192.0.2.7")
    assert "no node s9 to replace" in refused(two, "join", token, "--replace", "s9")
    with socket.create_server((two.host, 7401)):
        assert "7401 is in use" in refused(two, "join", token)
    assert "sets this server up already" in refused(one, "init", "--policy", "2+1")
    assert "belong to a cluster already" in refused(two, "init", "--disks", one.disks[0])
    assert "needs" not in refused(two, "init", "--cluster-name", "a/b")
    assert dict(contents_under(two.folder)) == files == {}
    assert [list(disk.iterdir()) for disk in two.disks] == [[], []]
    assert "alone has the metadata" in one.call("node remove", "s1").stderr
    assert "there is no node s9" in one.call("node remove", "s9").stderr

    two.begin("join", token)  # no refusal has used the token up
    assert "has used join token" in refused(other, "join", token)


@pytest.mark.unsampled
def test_a_server_with_a_new_system_disk_keeps_its_chunks_and_gets_a_new_member(servers, mounted):
    _, one, two, _ = _three(servers)
    known = _files(mounted(two), 1)
    _wait_healthy(two)
    ids, disks = two.members(), [(disk["number"], disk["uuid"]) for disk in two.status()["disks"]]
    one.kill()
    shutil.rmtree(one.folder)
    one.folder.mkdir()
    assert "`wormfs join TOKEN`" in one.set_up("init", "--existing").stderr  # it would be a second master
    one.begin("join", two.run("token create", "--role", "node").strip())
    status = _wait_healthy(two)
    assert [(disk["number"], disk["uuid"]) for disk in status["disks"]] == disks
    assert status["repair"]["rebuilt_stripes"] == 0
    assert [host for host, member in two.members().items() if member != ids[host]] == [one.host]
    known.check()


@pytest.mark.unsampled
def test_a_member_that_has_lost_its_data_is_added_anew_without_a_command(servers):
    _, one, _, three = _three(servers)
    before = one.members()
    three.kill()
    shutil.rmtree(three.folder / "home/etcd")
    three.start()
    is_new = lambda: one.members().get(three.host, before[three.host]) != before[three.host]  # noqa: E731
    wait_until(is_new, "s3 has a new member", LIMIT_S)
    _wait_healthy(one)


@pytest.mark.unsampled
def test_five_servers_have_five_members_and_the_master_can_be_removed(servers, mounted):
    token, *made = _three(servers)
    made += [servers(4), servers(5)]
    assert len(made[3].begin("join", token)["metadata_servers"]) == 3
    assert len(made[4].begin("join", token)["metadata_servers"]) == 5
    leaving = next(each for each in made if each.name == made[4].status()["master"])
    asked = next(each for each in made if each is not leaving)
    known = _files(mounted(asked), 1)
    assert asked.run("node remove", leaving.name) == f"{leaving.name} is removed\n"
    assert leaving.process.wait(60) == 2
    assert "was removed from its cluster" in leaving.text().splitlines()[-1]
    assert asked.run("node remove", leaving.name) == f"{leaving.name} is removed\n"
    assert len(_wait_healthy(asked)["nodes"]) == 4
    wait_until(lambda: len(asked.members()) == 3, "three members are left", LIMIT_S)
    assert asked.run("security rights").count("revoked") == 1
    known.check()
    for disk in leaving.disks:
        shutil.rmtree(disk)
        disk.mkdir()
    leaving.begin("join", asked.run("token create", "--role", "node").strip())  # it may have used the first
    assert len(_wait_healthy(asked)["nodes"]) == 5


@pytest.mark.unsampled
@pytest.mark.parametrize("words", _STEPS_OF_THE_MOVE)
def test_the_move_to_etcd_goes_on_after_a_kill_of_the_first_server(servers, mounted, words):
    one, two, three = servers(1), servers(2), servers(3)
    token = one.begin("init")["token"]
    two.begin("join", token)
    known = _files(point := mounted(two), 1)
    three.set_up("join", token)
    three.start(wait=False)
    wait_until(lambda: words in one.text(), words, LIMIT_S)
    one.kill()
    one.start()
    assert three.finish("join", token)["metadata_servers"] == ["s1", "s2", "s3"]
    _wait_healthy(two)
    one.kill()
    _files(point, 2)
    known.check()


@pytest.mark.unsampled
@pytest.mark.skipif(os.geteuid() != 0, reason="loop devices need root")
@pytest.mark.parametrize("words", [*_STEPS_OF_THE_MOVE, "disk 3 of s2 is offline"])
def test_the_move_to_etcd_goes_on_after_a_power_cut_of_all_servers(servers, tmp_path, words):
    with ExitStack() as stack:
        (top := tmp_path / "top").mkdir()
        disk = LoopDisk(tmp_path / "image", top, 8 << 30)
        disk.make()
        stack.callback(disk.unmount)
        one, two, three = made = [Server(top, number) for number in (1, 2, 3)]
        for server in made:
            stack.callback(server.end)
            server.log = tmp_path / f"{server.name}.log"
        token = one.begin("init")["token"]
        two.begin("join", token)
        (source := tmp_path / "source").write_bytes(content := Random(1).randbytes(LONG_BYTES // 4))
        one.run("put", source, "/0")
        stored, is_cut = ["/0"], threading.Event()

        def write():
            while not is_cut.wait(0.5):
                if one.call("put", source, name := f"/{len(stored)}").returncode == 0:
                    stored.append(name)

        three.set_up("join", token)
        three.start(wait=False)
        writing = stack.enter_context(ThreadPoolExecutor()).submit(write)
        stack.callback(is_cut.set)
        wait_until(lambda: words in one.text(), words, LIMIT_S)
        disk.cut_power()
        is_cut.set()
        for server in made:
            server.kill()
        disk.unmount()
        disk.mount()
        for server in made:
            server.start(wait=False)
        wait_until(lambda: len(one.online()) == 3, "all servers are back", LIMIT_S)
        assert three.finish("join", token)["metadata_servers"] == ["s1", "s2", "s3"]
        writing.result()
        _wait_healthy(two)
        one.kill()
        wait_until(two.status, "another server is master", LIMIT_S)
        for name in stored:
            two.run("get", name, copy := tmp_path / f"copy-{name[1:]}")
            assert copy.read_bytes() == content


@pytest.mark.unsampled
def test_a_server_that_cannot_run_a_member_leaves_the_metadata_where_it_is(servers, mounted):
    one, two, three = servers(1), servers(2), servers(3)
    token = one.begin("init")["token"]
    two.begin("join", token)
    three.set_up("join", token)
    with socket.create_server((three.host, 2380)):
        three.start()
        done = three.set_up("join", token)
        assert done.returncode == 1
        assert re.search("s3 got no etcd member: .* address already in use", done.stderr)
        assert (one.status()["engine"], one.status()["health"]) == ("embedded", "degraded")
        _files(mounted(two), 1).check()
    three.stop()
    three.start()
    assert three.finish("join", token)["metadata_servers"] == ["s1", "s2", "s3"]


@pytest.mark.unsampled
def test_a_revoked_server_gets_a_new_identity_from_a_master_on_its_machine(servers):
    one, two = servers(1), servers(2)
    two.begin("join", one.begin("init")["token"])
    two.stop()
    one.run("security revoke", "node/s2")
    # A node that has not heard of the revocation yet leads to this socket, too.
    local = ["--cluster", f"unix:{one.folder}/node.sock,{one.host}"]
    two.begin("join", one.run("token create", "--role", "node").strip(), *local)
    assert "revoked" not in one.run("security rights")


@pytest.mark.unsampled
def test_a_second_run_writes_a_missing_client_file(servers):
    one, two = servers(1), servers(2)
    token = one.begin("init")["token"]
    two.begin("join", token)
    for server, words in ((one, ["init"]), (two, ["join", token])):
        server.client.unlink()
        server.finish(*words)
    assert one.online() == two.online() == ["s1", "s2"]


@pytest.mark.unsampled
def test_a_restored_cluster_moves_to_etcd_again(servers, mounted, tmp_path):
    _, *made = _three(servers)
    data = Random(1).randbytes(LONG_BYTES)
    (tmp_path / "file").write_bytes(data)
    made[0].run("put", tmp_path / "file", "/")
    made[0].run("metadata backup", tmp_path / "backup")
    restore = [WORMFS, "metadata", "restore", str(tmp_path / "backup"), "--node-config", str(made[1].config)]
    for server in reversed(made):
        server.kill()
    assert "holds etcd's data" in run_command(restore).stderr
    for server in made:
        lost = [*server.folder.glob("home/etcd"), *server.folder.glob("home/metadata-*")]
        for folder in [*lost, *(disk / "metadata" for disk in server.disks)]:
            shutil.rmtree(folder, ignore_errors=True)
    assert "would be a second master" in run_command(restore).stderr
    made[1].client.unlink()
    assert run_command([*restore, "--yes"]).returncode == 0
    assert made[1].client.exists()
    assert (done := made[1].set_up("init", "--existing")).returncode == 0, done.stderr
    for server in made:
        server.start(wait=False)
    wait_until(lambda: len(made[0].status().get("replicas", ())) == 3, "three replicas", LIMIT_S)
    _wait_healthy(made[0])
    assert (mounted(made[2]) / "file").read_bytes() == data


@pytest.mark.unsampled
def test_the_first_server_with_an_old_system_disk_is_no_second_master(servers, tmp_path):
    one, two, three = servers(1), servers(2), servers(3)
    token = one.begin("init")["token"]
    shutil.copytree(one.folder / "home", tmp_path / "image")
    two.begin("join", token)
    three.begin("join", token)
    one.kill()
    shutil.rmtree(one.folder / "home")
    shutil.copytree(tmp_path / "image", one.folder / "home")
    one.start(wait=False)
    assert one.process.wait(60) == 2
    assert "run `wormfs join TOKEN` here" in one.text().splitlines()[-1]
    assert one.begin("join", token, "--cluster", two.host)["metadata_servers"] == ["s1", "s2", "s3"]
    _wait_healthy(one)
    assert "s2 is online, so nothing replaces it" in one.set_up("join", token, "--replace", "s2").stderr
    assert "there is no node s9" in one.set_up("join", token, "--replace", "s9").stderr


@pytest.mark.unsampled
def test_a_replaced_server_stops_and_is_no_missing_replica_when_it_joins_again(servers):
    token, one, two, three = _three(servers)

    def replicas():
        return [each["name"] for each in two.status().get("replicas", ())]

    wait_until(lambda: replicas() == ["s1", "s2", "s3"], "all replicas count", LIMIT_S)
    three.kill()
    servers(4).begin("join", token, "--replace", "s3")
    _wait_healthy(one)
    three.start(wait=False)  # it does not know that it was replaced
    assert three.process.wait(LIMIT_S) == 2
    assert "was removed from its cluster" in three.text().splitlines()[-1]
    for disk in three.disks:
        shutil.rmtree(disk)
        disk.mkdir()
    three.begin("join", one.run("token create", "--role", "node").strip())
    one.stop()  # the next master reads all records of replicas at once
    one.start()
    wait_until(lambda: replicas() == ["s1", "s2", "s4"], "s3 counts as no replica", LIMIT_S)
    assert len(_wait_healthy(two)["nodes"]) == 4


@pytest.mark.unsampled
def test_a_single_server_gets_a_new_system_disk_and_grows(servers, mounted):
    one, two, three = servers(1), servers(2), servers(3)
    cluster_id = one.begin("init", "--cluster-name", "office")["cluster_id"]
    (source := one.folder / "source").write_bytes(content := Random(1).randbytes(LONG_BYTES // 4))
    one.run("mkdir", "/private")
    one.run("share create", "/private", "--encrypted")
    for path in ("/film", "/private/film"):
        one.run("put", source, path)
    keys = [WORMFS, "keys", "print", "--node-config", str(one.config)]
    printed = run_command(keys).stdout
    one.kill()
    shutil.rmtree(one.folder / "home")
    for file in (one.config, one.client):
        file.unlink()
    assert "`wormfs init --existing`" in one.set_up("init").stderr
    again = one.begin("init", "--existing")
    assert (again["cluster"], again["cluster_id"]) == ("office", cluster_id)
    assert "`wormfs keys import`" in one.call("get", "/private/film", one.folder / "copy").stderr
    keys[2] = "import"
    subprocess.run(keys, input=printed, text=True, check=True, timeout=LIMIT_S)
    two.begin("join", again["token"])
    assert three.begin("join", again["token"])["metadata_servers"] == ["s1", "s2", "s3"]
    _wait_healthy(two)
    one.kill()
    point = mounted(three)
    assert (point / "film").read_bytes() == (point / "private/film").read_bytes() == content


@pytest.mark.unsampled
def test_an_interrupted_recovery_must_be_finished(servers):
    token, one, two, three = _three(servers)
    (source := one.folder / "source").write_bytes(Random(1).randbytes(LONG_BYTES // 4))
    one.run("put", source, "/film")
    two.kill()
    three.kill()
    wait_until(lambda: not one.status(), "there is no master", LIMIT_S)
    done = servers(4).set_up("join", token)
    assert (done.returncode, "is not the metadata master" in done.stderr) == (3, True), done.stderr
    one.kill()
    recover = [WORMFS, "members", "recover", "--yes", "--node-config", str(one.config)]
    process = spawn(recover, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    wait_until((one.folder / "home/etcd/data-before-recovery").exists, "the recovery has begun", LIMIT_S)
    process.kill()
    process.wait(60)
    one.start(wait=False)
    assert one.process.wait(60) == 2
    assert "run `wormfs members recover` again" in one.text().splitlines()[-1]
    assert run_command(recover).returncode == 0
    one.start()
    assert list(one.members()) == [one.host]

    # A server that has left with its last disk still has its identity, until it is removed.
    wait_until(lambda: one.status().get("health") == "failed", "the film is lost", LIMIT_S)
    one.run("loss accept", "--yes")
    assert [node["name"] for node in one.status()["nodes"]] == ["s1"]
    as_two = ("--cluster", one.host)
    assert two.call("ls", "/", *as_two).returncode == 0
    one.run("node remove", "s2")
    assert "revoked" in two.call("ls", "/", *as_two).stderr


@pytest.mark.unsampled
def test_a_mount_does_not_follow_lost_servers_that_go_on_with_the_old_cluster(servers, tmp_path):
    token, one, two, three = _three(servers)
    (point := tmp_path / "mount").mkdir()
    every = ",".join(each.host for each in (one, two, three))
    one.run("mount", point, "--cluster", every, "--hard", "--log-file", log := tmp_path / "mount.log")
    with ExitStack() as stack:
        stack.callback(run, "umount", "--force", point)
        for server in (two, three, one):
            server.kill()
        done = run_command([WORMFS, "members", "recover", "--yes", "--node-config", str(one.config)])
        assert done.returncode == 0, done.stderr
        one.start()
        (point / "first").mkdir()
        one.kill()
        two.start(wait=False)
        three.start()
        assert "first" not in three.run("ls", "/")
        maker = spawn(["mkdir", str(point / "second")])
        is_refused = lambda: "from before a recovery" in log.read_text(encoding="utf-8")  # noqa: E731
        wait_until(is_refused, "the mount has met the old cluster's master", LIMIT_S)
        for server in (two, three):
            server.kill()
        one.start()
        assert maker.wait(LIMIT_S) == 0
        assert sorted(each.name for each in point.iterdir()) == ["first", "second"]
    for server in (two, three):
        server.begin("join", token)
    assert len(_wait_healthy(one)["replicas"]) == 3


def _by_hand(server, hosts, **more):
    metadata = {"engine": "etcd", "endpoints": [f"{host}:2379" for host in hosts], "managed": True}
    metadata |= {"member": f"{server.host}:2379", "folder": str(server.folder / "home/etcd")}
    settings = {"name": server.name, "listen": f"{server.host}:7400", "disks": list(map(str, server.disks))}
    settings |= {"mounted_disks": False, "home": str(server.folder / "home"), "metadata": metadata}
    server.config.write_text(json.dumps(settings | more), encoding="utf-8")
    client = {"cluster": [settings["listen"]], "identity": str(server.folder / "home/security")}
    server.client.write_text(json.dumps(client), encoding="utf-8")


@pytest.mark.unsampled
def test_a_cluster_that_was_set_up_by_hand_replaces_its_first_server_with_its_disks(servers, mounted):
    one, two, three, four = (servers(number) for number in (1, 2, 3, 4))
    _by_hand(one, [one.host, two.host, three.host])
    one.start(wait=False)
    wait_until(lambda: one.call("token list").returncode == 0, "the first server has made the CA", LIMIT_S)
    for server in (two, three):  # on loopback they call from 127.0.0.1, which admits nobody
        token = one.run("token create", "--role", "node").strip()
        _by_hand(server, [one.host, two.host, three.host], join_token=token)
        server.start(wait=False)
    wait_until(lambda: len(two.online()) == 3, "the cluster has formed", LIMIT_S)
    known = _files(point := mounted(two), 1)
    one.kill()
    assert is_replica(one.disks)
    # An empty server with its configuration forms no second cluster.
    shutil.rmtree(one.folder / "home")
    one.disks, four.disks = four.disks, one.disks
    _by_hand(one, [one.host, two.host, three.host])
    one.start(wait=False)
    assert one.process.wait(60) == 2
    assert "the cluster exists already" in one.text().splitlines()[-1]
    assert not (one.folder / "home/security/identity.pem").exists()

    assert "does not keep the metadata alone" in four.set_up("init", "--existing").stderr
    wait_until(lambda: two.status().get("master") in ("s2", "s3"), "there is a new master", LIMIT_S)
    token = two.run("token create", "--role", "node").strip()
    assert four.begin("join", token, "--replace", "s1")["metadata_servers"] == ["s2", "s3", "s4"]
    assert _wait_healthy(two)["repair"]["rebuilt_stripes"] == 0
    # The nodes have learned of the member that their files do not name.
    three.kill()
    two.stop()
    two.start()
    _files(point, 2)
    known.check()
