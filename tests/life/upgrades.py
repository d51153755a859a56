"""Upgrades of the package by dpkg, and the stop of a pod, on servers with systemd. See `make test-life`."""

import json
import shlex
import shutil

import yaml

from tests.life.__main__ import LIMIT_S, ROOT, Life, new_life
from tests.life.machines import Machine
from tests.support.clusters.harness import wait_until

UPGRADE = "dpkg --install --no-triggers /bay/wormfs.deb"


def _pid(server: Machine) -> str:
    return server.run("systemctl show --value -p MainPID wormfs-node").strip()


def _compiled(server: Machine) -> int:
    return int(server.run("find /usr/lib/wormfs -name '*.pyc' | wc -l"))


def _buy(life: Life, number: int, point: str = "/srv/wormfs/disk-1") -> Machine:
    server = life.boot(life.server[number])
    server.run("rm -f /usr/sbin/policy-rc.d")  # build containers have one, which forbids restarts
    server.plug(f"upgrades-{number}", point)
    return server


def a_lone_server(life: Life) -> None:
    first = _buy(life, 1)
    first.plug("upgrades-1b", "/srv/wormfs/disk-2")
    first.run("wormfs init --disks /srv/wormfs/disk-* --policy 2+1")
    first.run("head -c 3M /dev/urandom > /bay/file && wormfs put /bay/file /file")
    pid = _pid(first)
    life.type(first, UPGRADE)
    assert _pid(first) not in (pid, "0")
    first.run("wormfs get /file - | cmp - /bay/file")
    assert life.status()["maintenance"] == []


def the_master_of_three(life: Life) -> None:
    for number in (2, 3):
        life.new_token()
        _buy(life, number).run(f"wormfs join {life.token} --disks /srv/wormfs/disk-1")
    master = life.hall.machines[life.settle(1, 2, 3)["master"]]
    master.run("systemctl enable --now wormfs-mount")
    life.begin_witness(master)
    pid = _pid(master)
    life.type(master, UPGRADE)
    status = life.status()
    assert (status["maintenance"], status["master"] != master.name) == ([], True), status
    assert _pid(master) not in (pid, "0")
    assert "it is in maintenance" in master.run("journalctl -u wormfs-node")
    print(f"  pauses of its mount: {life.check_witnesses()}")
    life.end_witness(master)


def another_server_is_down(life: Life) -> None:
    two, three = life.server[2], life.server[3]
    life.settle(1, 2, 3)
    three.run("systemctl stop wormfs-node")
    before = _pid(two), _compiled(two)
    done = two.call(UPGRADE)
    assert (done.returncode, "nothing was upgraded" in done.stderr) == (1, True), done
    assert "install ok installed" in two.run("dpkg --status wormfs")
    assert (_pid(two), _compiled(two), life.status()["maintenance"]) == (*before, [])


def a_stopped_server(life: Life) -> None:
    three = life.server[3]
    life.type(three, UPGRADE)
    assert (_pid(three), life.status()["maintenance"]) == ("0", [])
    three.run("systemctl start wormfs-node")
    life.settle(1, 2, 3)


def an_upgrade_that_fails(life: Life) -> None:
    two = life.server[2]
    two.run("wormfs node ok-to-stop --wait 2m; head -c 20M /bay/wormfs.deb > /bay/cut.deb")
    pid, done = _pid(two), two.call("dpkg --install --no-triggers /bay/cut.deb")
    assert (done.returncode, "Unpacking" in done.stdout) == (1, True), done
    assert (_pid(two), life.status()["maintenance"]) == (pid, [])


def a_soft_mount_of_the_last_release(life: Life) -> None:
    """The unit makes hard mounts since 0.7.0, but not where an older one was in use."""
    laptop, token = life.boot(life.laptop), life.admin.run("wormfs token create").strip()
    laptop.run(
        f"wormfs mount /mnt/wormfs --cluster 10.44.0.1:7400 --join {token} && wormfs umount /mnt/wormfs"
    )

    def is_hard_after(configure: str) -> bool:
        laptop.run(
            f"/var/lib/dpkg/info/wormfs.postinst configure {configure}; systemctl restart wormfs-mount"
        )
        return json.loads(laptop.run("cat /run/wormfs/mount-*.json")).get("is_hard", False)

    assert is_hard_after("0.6.0-1")  # nobody has used the unit
    assert is_hard_after("0.7.0-1")
    assert not is_hard_after("0.6.0-1")


def the_pod_of_a_master(life: Life) -> None:
    """The image's entry point and client.yaml, and the manifest's preStop command and capabilities."""
    for number in (1, 2, 3):
        life.server[number].cut_power()
    template = next(yaml.safe_load_all((ROOT / "packaging/kubernetes/nodes.yaml").read_text()))["spec"][
        "template"
    ]
    container = template["spec"]["containers"][0]
    kept = "".join(f",+{each.lower()}" for each in container["securityContext"]["capabilities"]["add"])
    fixed = " ".join(f"{each['name']}={each['value']}" for each in container["env"][-4:])
    shutil.copy(ROOT / "packaging/container/wormfs-container", life.hall.bay)
    pods = {f"server-{number}": _buy(life, number, "/disks/1") for number in (4, 5, 6)}

    def within(pod: Machine) -> str:
        own = (
            f"POD={pod.name} WORMFS_HOST=10.44.0.{pod.name[-1]} WORMFS_SERVERS=10.44.0.4,10.44.0.5,10.44.0.6"
        )
        return f"env {fixed} {own} setpriv --no-new-privs --bounding-set=-all{kept}"

    def start(pod: Machine) -> None:
        pod.run(
            f"systemd-run --collect --unit pod -p KillMode=mixed {within(pod)} /bay/wormfs-container node"
        )

    def status(pod: Machine) -> dict:
        return json.loads(pod.call("wormfs status --json").stdout or "{}")

    for pod in pods.values():
        pod.run("mount --bind /var/lib/wormfs /var/lib/wormfs; ln -s /run/wormfs/node.yaml /etc/wormfs/")
        pod.run("""echo 'cluster: ["unix:/run/wormfs/node.sock"]' > /etc/wormfs/client.yaml""")
        start(pod)
    for pod in pods.values():
        pod.run(f"wormfs node ready --wait {LIMIT_S}")
    master = pods[status(pod)["master"]]
    other = next(each for each in pods.values() if each is not master)
    said = master.run(
        f"{within(master)} {shlex.join(container['lifecycle']['preStop']['exec']['command'])} 2>&1"
    )
    assert "is the master now" in said, said
    master.run("systemctl stop pod")
    assert [each["node"] for each in status(other)["maintenance"]] == [master.name]
    start(master)
    wait_until(lambda: status(other).get("maintenance") == [], "the next pod ends the maintenance", LIMIT_S)


EVENTS = (
    a_lone_server,
    the_master_of_three,
    another_server_is_down,
    a_stopped_server,
    an_upgrade_that_fails,
    a_soft_mount_of_the_last_release,
    the_pod_of_a_master,
)


def main() -> None:
    with new_life() as life:
        for event in EVENTS:
            print(event.__name__.replace("_", " "), flush=True)
            event(life)


if __name__ == "__main__":
    main()
