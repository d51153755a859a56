"""All machines lose their power, and their parts come back in any order. Nobody types a command.

Three servers have two disks each. The first one and a client mount by the package's unit, and another client
by the manual's line in fstab. On each mount a service writes from the boot on. See `make test-life`.
"""

import argparse
import os
import random
import re
import struct
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from tests.life.__main__ import DISKS, LIMIT_S, MANUAL, NUMBERS, ROOT, Life, new_life, show_logs
from tests.life.machines import Machine
from tests.storm.disks import cut_power_of
from tests.support.clusters.harness import wait_until
from tests.support.network.net_hosts import run_tool

SERVERS = ("server-1", "server-2", "server-3")
CLIENTS = ("server-8", "laptop")
DELAY_MAX_S = 25
LONG_S = 100
"""Longer than a soft mount waits, and than systemd lets a mount or a service start."""
CLOCK_ERRORS_S = (-2 * 365 * 86400, -8 * 3600, 8 * 3600)
"""A flat battery, and a hardware clock in local time."""
FAULTS = ("late servers", "dead disk", "frozen disk")
_WITNESS = """[Unit]
{needs}
[Service]
ExecStart=/usr/bin/python3 /bay/witness.py /mnt/wormfs/%H /bay/%H.json
[Install]
WantedBy=multi-user.target
"""
_FREEZER = """[Unit]
ConditionPathExists=/bay/%H.frozen
After={mounts}
Before=wormfs-node.service
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'fsfreeze --freeze $$(cat /bay/%H.frozen)'
[Install]
WantedBy=multi-user.target
"""


@dataclass(frozen=True)
class Boot:
    """When a machine is switched on, and how much later each of its parts is there. 0: from the start."""

    power_s: float
    address_s: float
    clock_s: float
    clock_error_s: int
    disks_s: dict[str, float]

    @classmethod
    def draw(cls, chance: random.Random, disks: tuple[str, ...], after_s: float) -> Boot:
        def delay_s() -> float:
            return chance.choice((0, chance.randint(1, DELAY_MAX_S)))

        error_s = chance.choice(CLOCK_ERRORS_S)
        return cls(after_s + delay_s(), delay_s(), delay_s(), error_s, {each: delay_s() for each in disks})


class Site:
    def __init__(self, life: Life) -> None:
        self.life, self.bay = life, life.hall.bay
        self.machines = [life.hall.machines[name] for name in (*SERVERS, *CLIENTS)]
        self.servers, self.clients = self.machines[: len(SERVERS)], self.machines[len(SERVERS) :]

    def set_up(self) -> None:
        life, first = self.life, self.servers[0]
        run_tool(
            "cc", "-shared", "-fPIC", "-o", str(self.bay / "dials.so"), str(ROOT / "tests/storm/dials.c")
        )
        life.buy(1).run("wormfs init --disks /srv/wormfs/disk-*")
        for number in (2, 3):
            life.new_token()
            life.buy(number).run(f"wormfs join {life.token} --disks /srv/wormfs/disk-*")
        life.settle(1, 2, 3)
        for client in self.clients:
            printed = first.run("wormfs token create 2>&1")
            line = re.search(r"wormfs mount .*", printed)[0].replace("HOST:PORT", "10.44.0.1:7400")
            life.type(life.boot(client), line.replace("TOKEN", re.search(r"worm1\.\S+", printed)[0]))
            client.run("wormfs umount /mnt/wormfs")
        mounts = " ".join(first.run(f"systemd-escape -p --suffix=mount {' '.join(DISKS)}").split())
        for server in self.servers:
            self._install(server, "freezer", _FREEZER.format(mounts=mounts))
        for machine in self.machines:
            self._set_clock(machine, 0)
            preload = f"LD_PRELOAD=/bay/dials.so STORM_DIALS=/bay/{machine.name}.dials"
            machine.run(f"echo 'DefaultEnvironment={preload}' >> /etc/systemd/system.conf")
        for machine in (first, self.clients[0]):
            machine.run("systemctl enable wormfs-mount")
            self._begin_witness(machine, "Requires=wormfs-mount.service\nAfter=wormfs-mount.service")
        line = re.search(r"^wormfs /mnt/wormfs wormfs .*", MANUAL, re.MULTILINE)[0]
        life.laptop.run(f"echo '{line}' >> /etc/fstab; systemctl daemon-reload; mount /mnt/wormfs")
        self._begin_witness(life.laptop, "After=remote-fs.target")
        life.check_witnesses()

    def _install(self, machine: Machine, name: str, unit: str) -> None:
        machine.path(f"/etc/systemd/system/{name}.service").write_text(unit, encoding="ascii")
        machine.run(f"systemctl enable --now {name}")

    def _begin_witness(self, machine: Machine, needs: str) -> None:
        self._install(machine, "witness", _WITNESS.format(needs=needs))
        report = self.life.witnesses[machine] = self.bay / f"{machine.name}.json"
        wait_until(report.exists, f"the witness on {machine.name} works", LIMIT_S)

    # The parts

    def _set_clock(self, machine: Machine, error_s: int) -> None:
        """Of its services, except for etcd, which does not use the C library."""
        descriptor = os.open(self.bay / f"{machine.name}.dials", os.O_WRONLY | os.O_CREAT, 0o644)
        os.pwrite(descriptor, struct.pack("qqq", error_s, 0, 0), 0)
        os.close(descriptor)

    def _set_address(self, machine: Machine, action: str) -> None:
        address = self.life.network.format(NUMBERS[machine.name])
        run_tool(
            *self.life.hall.network.within(machine.name), "ip", "address", action, address, "dev", "eth0"
        )

    def _image(self, server: Machine, point: str) -> str:
        return f"{server.name}-{DISKS.index(point) + 1}"

    def _pull_disk(self, server: Machine, point: str) -> None:
        image = self._image(server, point)
        (self.bay / image).rename(self.bay / f"{image}.away")

    def _insert_disk(self, server: Machine, point: str) -> None:
        """systemd mounts a drive when it appears, but not an image."""
        image = self._image(server, point)
        (self.bay / f"{image}.away").rename(self.bay / image)
        server.run(f"systemctl start {point}")

    def thaw(self, server: Machine) -> None:
        with suppress(FileNotFoundError):
            mark = self.bay / f"{server.name}.frozen"
            server.run(f"fsfreeze --unfreeze {mark.read_text(encoding='ascii')}")
            mark.unlink()

    # A round

    def cut_power(self) -> None:
        """The data disks lose what was not synced."""
        for machine in self.machines:
            machine.halt()
        for server in self.servers:
            for point in DISKS:
                cut_power_of(server.path(point))
        for machine in self.machines:
            machine.cut_power()

    def boot(self, machine: Machine, plan: Boot) -> None:
        parts: list[tuple[float, Callable[[], None], Callable[[], None]]] = [
            (plan.address_s, *(partial(self._set_address, machine, each) for each in ("delete", "add"))),
            (plan.clock_s, *(partial(self._set_clock, machine, each) for each in (plan.clock_error_s, 0))),
        ]
        for point, delay_s in plan.disks_s.items():
            parts.append(
                (delay_s, *(partial(each, machine, point) for each in (self._pull_disk, self._insert_disk)))
            )
        late = sorted((part for part in parts if part[0]), key=lambda part: part[0])
        for _, take_away, _ in late:
            take_away()
        time.sleep(plan.power_s)
        machine.switch_on()
        self._wait_for(machine, "systemctl is-active systemd-user-sessions", "users can log in")
        if machine in self.life.witnesses:
            self._wait_for(machine, "findmnt /mnt/wormfs", "the mount has appeared")
        began_s = time.monotonic()
        for delay_s, _, bring_back in late:
            time.sleep(max(0, began_s + delay_s - time.monotonic()))
            bring_back()

    def _wait_for(self, machine: Machine, command: str, what: str) -> None:
        """For what must not depend on any late part: these come only afterwards."""
        wait_until(lambda: machine.call(command).returncode == 0, f"{what} on {machine.name}", 60)

    def live_through(self, fault: str, chance: random.Random) -> None:
        sick, point = chance.choice(self.servers), chance.choice(DISKS)
        sick_disk = (sick, point) if fault.endswith("disk") else None
        plans = {}
        for machine in self.machines:
            is_server = machine in self.servers
            disks = tuple(each for each in DISKS if is_server and (machine, each) != sick_disk)
            plans[machine] = Boot.draw(chance, disks, LONG_S * (is_server and fault == "late servers"))
            print(f"  {machine.name}: {plans[machine]}", flush=True)
        self.cut_power()
        if fault == "dead disk":
            self._pull_disk(sick, point)
        elif fault == "frozen disk":
            (self.bay / f"{sick.name}.frozen").write_text(point, encoding="ascii")
        with ThreadPoolExecutor(len(plans)) as pool:
            list(pool.map(self.boot, plans, plans.values()))
        began_s = time.monotonic()
        self.life.check_witnesses()
        print(f"  all mounts write {time.monotonic() - began_s:.0f} s after the last part", flush=True)
        for machine in self.life.witnesses:
            assert not list(machine.folder.glob("upper/mnt/wormfs/*")), (
                f"files below the mount of {machine.name}"
            )
        if sick_disk:
            self._check_status(sick, point)
            self.thaw(sick) if fault == "frozen disk" else self._insert_disk(sick, point)
        self.life.settle(1, 2, 3)

    def _check_status(self, sick: Machine, point: str) -> None:
        def names_the_disk() -> bool:
            status = self.life.status()
            away = [
                (disk["node"], disk["path"]) for disk in status.get("disks", ()) if disk["state"] != "online"
            ]
            return away == [(sick.name, point)]

        wait_until(names_the_disk, f"only {point} of {sick.name} is missing", LIMIT_S)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000), help="of the first round")
    parser.add_argument("--rounds", type=int, default=2 * len(FAULTS))
    arguments = parser.parse_args()
    with new_life() as life:
        site = Site(life)
        try:
            site.set_up()
            for seed in range(arguments.seed, arguments.seed + arguments.rounds):
                fault = FAULTS[seed % len(FAULTS)]
                print(f"a power cut with the seed {seed}: {fault}", flush=True)
                site.live_through(fault, random.Random(seed))
            for machine in list(life.witnesses):
                life.end_witness(machine)
            life.admin.run("wormfs fsck --verify-data --collect-unknown")
        except Exception:
            show_logs(life)
            raise
        finally:
            for server in site.servers:
                site.thaw(server)  # else its processes could not end
    print("after each power cut the mounts worked again by themselves, and had all that was synced")


if __name__ == "__main__":
    main()
