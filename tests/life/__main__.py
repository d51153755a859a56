"""One cluster through the events of ten years, with the manual's commands, while mounts work."""

import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.life.machines import SYSTEMD, Hall, Machine
from tests.support.clusters.harness import wait_until

ROOT = Path(__file__).parents[2]
MANUAL = "".join(page.read_text(encoding="utf-8") for page in sorted((ROOT / "docs").rglob("*.md")))
NUMBERS = {**{f"server-{number}": number for number in range(1, 9)}, "laptop": 50}
DISKS = ("/srv/wormfs/disk-1", "/srv/wormfs/disk-2")
LIMIT_S = 300
KILLS_S = (1.0, 2.5, 5.0)
"""A command that is interrupted is killed after each of these times, before it may finish."""


def manual(line: str, replaced: dict[str, str] | None = None) -> str:
    """A command as the manual has it, with this cluster's names in the place of the manual's."""
    assert line in MANUAL, f"the manual does not have `{line}`"
    for theirs, ours in (replaced or {}).items():
        assert theirs in line
        line = line.replace(theirs, ours)
    return line


class Life:
    """The events are the methods in EVENTS. Each leaves a healthy cluster."""

    def __init__(self, hall: Hall) -> None:
        self.hall, self.laptop = hall, hall.machines["laptop"]
        self.server = {number: hall.machines[name] for name, number in NUMBERS.items()}
        self.admin = self.server[1]  # a server that is up
        self.witnesses: dict[Machine, Path] = {}
        self.token = ""
        self.network = "10.44.0.{}/24"

    # Tools

    def type(self, machine: Machine, line: str, *, killed: bool = False) -> str:
        """Run a command, and show it. `killed`: first kill it in the middle, several times."""
        print(f"  {machine.name}$ {re.sub(r'worm1[.][^ ]+', 'TOKEN', line)}", flush=True)
        for after_s in KILLS_S if killed else ():
            quiet = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
            process = subprocess.Popen(machine.command(line), start_new_session=True, **quiet)
            try:
                process.wait(after_s)
                break
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        return machine.run(line)

    def refused(self, machine: Machine, line: str, words: str) -> None:
        """Bad input gets one line, and leaves the configuration and the disks alone."""
        look = "cat /etc/wormfs/* 2>&1; ls /var/lib/wormfs /srv/wormfs/*"
        before, done = machine.call(look).stdout, machine.call(line)
        assert done.returncode, done.stdout
        assert (words in done.stderr, done.stderr.count("\n")) == (True, 1), done.stderr
        assert machine.call(look).stdout == before

    def status(self) -> dict:
        done = self.admin.call("wormfs status --json")
        return json.loads(done.stdout) if done.returncode in (0, 4, 5) else {}

    def members(self) -> dict[str, str]:
        """The ids of the healthy members with a vote, by address."""
        found = json.loads(self.admin.call("wormfs members list --json").stdout or '{"members": []}')[
            "members"
        ]
        return {each["name"]: each["id"] for each in found if each["healthy"] and not each["learner"]}

    def settle(self, *numbers: int) -> dict:
        """Wait until these servers are the whole cluster, and nothing is wrong or under way."""
        found = {}

        def is_settled() -> bool:
            found.clear()
            found.update(self.status())
            jobs = [each for each in found.get("jobs", ()) if each["job"]["state"] == "running"]
            names = {node["name"] for node in found.get("nodes", ())}
            return found.get("health") == "healthy" and not jobs and names == {f"server-{n}" for n in numbers}

        wait_until(is_settled, f"the servers {numbers} are a healthy cluster", LIMIT_S)
        return found

    def buy(self, number: int) -> Machine:
        """A new server with two empty disks."""
        server = self.boot(self.server[number])
        for index, point in enumerate(DISKS, 1):
            server.plug(f"{server.name}-{index}", point)
        return server

    def boot(self, machine: Machine) -> Machine:
        machine.boot()
        return machine

    def join(self, number: int, zone: str, *, killed: bool = False) -> str:
        line = manual("wormfs join TOKEN --disks /srv/wormfs/disk-*", {"TOKEN": self.token})
        return self.type(self.buy(number), f"{line} --zone {zone}", killed=killed)

    def new_token(self) -> None:
        self.token = self.admin.run(manual("wormfs token create --role node")).strip()

    def begin_witness(self, machine: Machine) -> None:
        report = self.witnesses[machine] = self.hall.bay / f"{machine.name}.json"
        machine.run(f"systemd-run python3 /bay/witness.py /mnt/wormfs/{machine.name} /bay/{report.name}")
        wait_until(report.exists, f"the witness on {machine.name} works", LIMIT_S)

    def end_witness(self, machine: Machine) -> None:
        """It reads all its files once more."""
        report = self.witnesses.pop(machine)
        report.with_suffix(".stop").touch()
        wait_until(lambda: _read(report)["ended"], f"the witness on {machine.name} has ended", LIMIT_S)

    def check_witnesses(self) -> dict[str, list[float]]:
        """Wait until each has written more. Returns all their pauses of over a second."""
        for machine, report in self.witnesses.items():
            wanted = _read(report)["rounds"] + 6
            wait_until(lambda r=report, w=wanted: _read(r)["rounds"] >= w, f"{machine.name} writes", LIMIT_S)
        return {machine.name: _read(report)["pauses"] for machine, report in self.witnesses.items()}

    def move_network(self, network: str) -> None:
        for name, number in NUMBERS.items():
            old, new = self.network.format(number), network.format(number)
            flags = ["nodad"] if ":" in new else []
            for words in (["delete", old], ["add", new, *flags]):
                subprocess.run(
                    [*self.hall.network.within(name), "ip", "address", *words, "dev", "eth0"], check=True
                )
        self.network = network

    # The events

    def a_new_cluster(self) -> None:
        first = self.buy(1)
        self.refused(first, "wormfs init --disks /srv/wormfs/disk-1 /srv/wormfs/disk-9", "No such file")
        printed = self.type(
            first, manual("wormfs init --disks /srv/wormfs/disk-*") + " --zone rack-1", killed=True
        )
        self.token = re.search(r"wormfs join (\S+)", printed)[1]
        page = re.search(r"https://\S+", printed)[0]
        self.type(first, manual("systemctl enable --now wormfs-mount"))
        token = first.run("wormfs token create").strip()
        line = manual(
            "wormfs mount --cluster 10.0.0.1:7400 --join TOKEN /mnt/wormfs --hard",
            {"10.0.0.1": "10.44.0.1", "TOKEN": token},
        )
        self.type(self.boot(self.laptop), line)
        fetch = "import ssl, urllib.request as r; trusting = ssl._create_unverified_context(); "
        fetch += f"print(r.urlopen('{page}', context=trusting).read())"
        wait_until(
            lambda: "WormFS" in self.laptop.call(f'python3 -c "{fetch}"').stdout, "the page answers", LIMIT_S
        )
        # The film comes first: `members recover` names only the ten lost files with the lowest inode numbers.
        self.laptop.run("head -c 9M /dev/urandom > /bay/film && cp /bay/film /mnt/wormfs/film")
        self.laptop.run("cp -a /usr/share/common-licenses /mnt/wormfs/ && sync /mnt/wormfs/film")
        self.begin_witness(first)
        self.begin_witness(self.laptop)
        self.settle(1)

    def grow_to_three(self) -> None:
        assert "on server-1 alone" in self.join(2, "rack-2")
        assert "the metadata is on server-1, server-2, server-3" in self.join(3, "rack-3", killed=True)
        self.refused(self.server[3], "wormfs init --disks /srv/wormfs/disk-*", "sets this server up already")
        status = self.settle(1, 2, 3)
        assert (status["engine"], status["survival"]["servers"], len(self.members())) == ("etcd", 1, 3)
        self.check_witnesses()
        self.end_witness(self.server[1])

    def settings_of_the_cluster(self) -> None:
        self.type(self.server[2], manual("wormfs config set repair_rate 100MB/s"), killed=True)
        assert self.type(self.server[3], manual("wormfs config get repair_rate")).strip() == "100MB/s"
        self.refused(self.admin, "wormfs config set repair_rate quick", "repair_rate")

    def a_planned_reboot(self) -> None:
        master = self.hall.machines[self.status()["master"]]
        self.admin = next(self.server[number] for number in (1, 2) if self.server[number] is not master)
        self.type(master, manual("wormfs node ok-to-stop server-3", {"server-3": master.name}))
        self.type(master, manual("wormfs node maintenance on --for 1h"), killed=True)
        assert self.status()["master"] != master.name
        assert self.admin.call("wormfs node ok-to-stop").returncode == 4
        master.shut_down()
        self.check_witnesses()
        self.type(self.boot(master), manual("wormfs node maintenance off --wait 5m"))
        assert self.settle(1, 2, 3)["repair"]["rebuilt_stripes"] == 0

    def add_and_move_a_disk(self) -> None:
        point, (two, three) = "/srv/wormfs/disk-3", (self.server[2], self.server[3])
        two.plug("travelling", point)
        assert "is disk 7" in self.type(two, manual(f"wormfs disk add {point}"), killed=True)
        self.type(two, manual("wormfs rebalance --watch"))
        self.type(two, manual("wormfs disk detach /srv/wormfs/disk-2", {"disk-2": "disk-3"}))
        two.unplug(point)
        three.plug("travelling", point)
        assert "is disk 7, with its chunks" in self.type(three, manual(f"wormfs disk add {point}"))
        self.settle(1, 2, 3)

    def replace_a_dead_server(self) -> None:
        self.admin = self.server[3]
        self.server[1].cut_power()
        self.new_token()
        line = manual(
            "wormfs join TOKEN --disks /srv/wormfs/disk-* --replace server-2",
            {"TOKEN": self.token, "server-2": "server-1"},
        )
        self.refused(self.buy(4), line.replace("server-1", "server-9"), "no node server-9")
        assert "the metadata is on server-2, server-3, server-4" in self.type(
            self.server[4], line, killed=True
        )
        assert self.settle(2, 3, 4)["survival"]["zones"] == 1
        state = "systemctl is-active wormfs-node"
        self.boot(self.server[1])  # it was not dead after all
        wait_until(lambda: self.server[1].call(state).stdout == "failed\n", "server-1 has stopped", LIMIT_S)
        assert "was removed from its cluster" in self.server[1].run("journalctl -u wormfs-node -n 10")
        self.server[1].cut_power()

    def reinstall_a_system_disk(self) -> None:
        two, ids = self.server[2], self.members()
        chunks = "cd /srv/wormfs; find disk-*/chunks -type f -printf '%p %i %T@\\n'"
        before, disks = set(two.run(chunks).splitlines()), [disk["uuid"] for disk in self.status()["disks"]]
        two.cut_power()
        two.wipe()
        self.boot(two)
        for index, point in enumerate(DISKS, 1):
            two.plug(f"server-2-{index}", point)
        self.new_token()
        self.type(two, manual("wormfs join TOKEN\n", {"TOKEN": self.token}).strip(), killed=True)
        assert [disk["uuid"] for disk in self.settle(2, 3, 4)["disks"]] == disks
        film = json.loads(two.run("wormfs locate /film --json"))
        assert len(before & set(two.run(chunks).splitlines())) >= len(film["stripes"])
        assert [name for name, member in self.members().items() if member != ids[name]] == ["10.44.0.2:2379"]

    def who_holds_this_lock(self) -> None:
        self.admin.run("wormfs mount /mnt/wormfs && systemd-run flock /mnt/wormfs/lock sleep 1h")
        wait_until(
            lambda: self.laptop.call("flock -n /mnt/wormfs/lock true").returncode == 1, "the lock is held"
        )
        row = self.type(self.admin, manual("wormfs locks /projects", {"/projects": "/lock"})).splitlines()[1]
        client = re.search(rf"(\d+) +{self.admin.name}:", row)[1]
        assert "laptop" in self.type(self.admin, manual("wormfs client list"))
        self.type(self.admin, manual("wormfs client evict 12 --yes", {"12": client}))
        self.laptop.run("flock --timeout 30 /mnt/wormfs/lock true")

    def undelete_a_folder(self) -> None:
        look = (
            "cd /mnt/wormfs/common-licenses; find . ! -type d -printf '%p %m %u %s %T@\\n' | sort; md5sum *"
        )
        before = self.laptop.run(f"chown -R 1000 /mnt/wormfs/common-licenses; {look}")
        self.laptop.run("rm -rf /mnt/wormfs/common-licenses")
        line = manual("wormfs undelete /mnt/wormfs/projects/film", {"projects/film": "common-licenses"})
        self.type(self.laptop, line)
        assert self.laptop.run(look) == before

    def grow_to_six_and_lose_a_zone(self) -> None:
        self.token = self.admin.run("wormfs token create --role node --reusable").strip()
        for number, zone in ((5, "rack-1"), (6, "rack-2"), (7, "rack-3")):
            self.join(number, zone)
        assert self.settle(2, 3, 4, 5, 6, 7)["survival"]["zones"] == 1
        assert len(self.members()) == 5
        zones = ((4, 5), (2, 6), (3, 7))
        lost = next(zone for zone in zones if int(self.status()["master"][-1]) in zone)
        self.admin = self.server[next(zone for zone in zones if zone != lost)[0]]
        for number in lost:
            self.server[number].cut_power()
        self.check_witnesses()
        self.laptop.run("dd if=/mnt/wormfs/film iflag=direct bs=1M | cmp - /bay/film")
        for number in lost:
            self.boot(self.server[number])
        self.settle(2, 3, 4, 5, 6, 7)

    def shrink_to_three(self) -> None:
        self.admin = self.server[3]
        self.type(self.admin, manual("wormfs node remove server-5"), killed=True)
        self.server[6].cut_power()
        for number in (6, 7):
            self.type(self.admin, manual("wormfs node remove server-5", {"5": str(number)}))
        self.settle(2, 3, 4)
        wait_until(lambda: len(self.members()) == 3, "three members are left", LIMIT_S)
        assert self.server[5].call("systemctl is-active wormfs-node").stdout.strip() == "failed"
        for number in (5, 7):
            self.server[number].cut_power()

    def new_addresses(self) -> None:
        ids = {int(name.partition(":")[0][-1]): each for name, each in self.members().items()}
        for network, host in (("10.45.0.{}/24", "10.45.0.{}"), ("fd00:44::{}/64", "server-{}.life.test")):
            self.move_network(network)
            hosts = " ".join(host.format(number) for number in (2, 3, 4))
            line = manual(
                "wormfs node readdress 10.1.0.1 10.1.0.2 10.1.0.3", {"10.1.0.1 10.1.0.2 10.1.0.3": hosts}
            )
            for machine in (self.server[4], self.laptop, self.server[2], self.server[3]):
                self.type(machine, line, killed=machine is self.server[2])
            self.type(self.admin, "wormfs node ready --wait 5m")
            assert not any(map(_has_proxy, self.server.values()))  # each member has restarted without it
            assert self.members() == {f"{host.format(number)}:2379": ids[number] for number in (2, 3, 4)}
            self.settle(2, 3, 4)
            self.check_witnesses()

    def lose_two_of_three(self) -> None:
        self.end_witness(self.laptop)
        self.admin.run("wormfs snapshot create monday")
        self.admin.run("wormfs retention set --snapshot monday --for 7y --mode compliance --yes")
        self.refused(self.admin, "wormfs members recover --yes", "nothing is lost")
        self.server[2].cut_power()
        self.server[4].cut_power()
        said = self.type(self.admin, manual("wormfs members recover") + " --yes")
        assert "/film" in said, said
        wait_until(lambda: self.status().get("health") == "failed", "the cluster runs again", LIMIT_S)
        assert re.search(
            r"^/film: .*monday", self.admin.call(manual("wormfs loss list")).stdout, re.MULTILINE
        )
        self.type(self.admin, manual("wormfs loss accept") + " --yes")
        self.token = self.admin.run("wormfs token create --role node --reusable").strip()
        self.server[1].wipe()
        for index in (1, 2):
            (self.hall.bay / f"server-1-{index}").unlink()
        self.join(8, "rack-1")  # by IPv6 addresses
        assert "the metadata is on server-1, server-3, server-8" in self.join(1, "rack-2")
        self.settle(1, 3, 8)
        assert (
            "Input/output error"
            in self.laptop.call("dd if=/mnt/wormfs/film iflag=direct bs=1M of=/dev/null").stderr
        )
        self.laptop.run("mv /mnt/wormfs/laptop /mnt/wormfs/before; rm /bay/laptop.*")
        self.begin_witness(self.laptop)


EVENTS = (
    Life.a_new_cluster,
    Life.grow_to_three,
    Life.settings_of_the_cluster,
    Life.a_planned_reboot,
    Life.add_and_move_a_disk,
    Life.replace_a_dead_server,
    Life.reinstall_a_system_disk,
    Life.who_holds_this_lock,
    Life.undelete_a_folder,
    Life.grow_to_six_and_lose_a_zone,
    Life.shrink_to_three,
    Life.new_addresses,
    Life.lose_two_of_three,
)


def _has_proxy(machine: Machine) -> bool:
    return machine.is_on and "HTTPS_PROXY" in machine.call("cat /proc/$(pgrep -x etcd)/environ").stdout


def _read(report: Path) -> dict:
    found = json.loads(report.read_text(encoding="utf-8"))
    assert not found["error"], f"the witness of {report.stem}: {found['error']}"
    return found


def hall_in(folder: Path) -> Hall:
    return Hall(folder, {name: f"10.44.0.{number}" for name, number in NUMBERS.items()}, "10.44.0.254")


def begin(hall: Hall) -> Life:
    names = "".join(f"fd00:44::{number} {name}.life.test\n" for name, number in NUMBERS.items())
    hall.install(max((ROOT / "dist").glob("wormfs_*.deb")), f"127.0.0.1 localhost\n{names}")
    shutil.copy(Path(__file__).with_name("witness.py"), hall.bay)
    return Life(hall)


@contextmanager
def new_life() -> Iterator[Life]:
    """Machines that have the package, until the block ends."""
    if os.geteuid() or not Path(SYSTEMD).exists():
        sys.exit("make test-life needs root, and systemd: apt-get install systemd")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # the machines must go, too
    with hall_in(Path(tempfile.mkdtemp(prefix="wormfs-life-", dir="/var/tmp"))) as hall:
        yield begin(hall)


def live(life: Life, events=EVENTS) -> None:
    for event in events:
        print(event.__name__.replace("_", " "), flush=True)
        began_s, before = time.monotonic(), life.check_witnesses()
        event(life)
        pauses = [
            each
            for name, all_of in life.check_witnesses().items()
            for each in all_of[len(before.get(name, ())) :]
        ]
        longest = f"{max(pauses)} s" if pauses else "under 1 s"
        print(
            f"  done in {time.monotonic() - began_s:.0f} s; the longest pause of a mount was {longest}",
            flush=True,
        )


def show_logs(life: Life) -> None:
    print(life.admin.call("wormfs status").stdout if life.admin.is_on else "")
    for machine in life.hall.machines.values():
        if machine.is_on:
            logs = "journalctl -u wormfs-node -u wormfs-mount -o cat -n 40; tail -n 10 /var/log/wormfs/*"
            print(f"--- {machine.name}\n{machine.call(logs).stdout}")


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    with new_life() as life:
        try:
            live(life)
            life.end_witness(life.laptop)
        except Exception:
            show_logs(life)
            raise
    print("the cluster has lived through all events, and no mount has seen an error or a wrong byte")


if __name__ == "__main__":
    main()
