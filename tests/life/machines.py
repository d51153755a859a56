"""Machines for a test: namespaces with systemd as process 1, on an overlay of this machine's files.

All boot from one image, in which the package is installed. Their data disks are files in a folder that all
of them have at /bay, so a disk outlives its machine's system, and can move to another machine.
"""

import os
import shutil
import stat
import subprocess
import sys
import uuid
from contextlib import ExitStack, suppress
from pathlib import Path

from tests.support.clusters.harness import wait_until
from tests.support.network.net_hosts import NetHosts, run_tool

SYSTEMD = "/lib/systemd/systemd"
_ENVIRONMENT = ("PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "LANG=C.UTF-8", "container=wormfs-life")
_DEVICES = ("null", "zero", "full", "random", "urandom", "tty", "fuse", "loop-control")
_LOOP_MAJOR = 7
_KEPT_UNITS = ("systemd-journald", "systemd-tmpfiles-setup.service", "remote-fs.target", "wormfs")


class Hall:
    """The machines' folder, network and image. Leaving the block ends and removes all of it."""

    def __init__(self, folder: Path, hosts: dict[str, str], bridge_address: str) -> None:
        self.folder, self.bay, self.image = folder, folder / "bay", folder / "systems" / "image"
        self.network = NetHosts(f"life-{os.getpid()}", hosts, bridge_address, single_frames=False)
        roots = (Path("/sys/fs/cgroup/unified"), Path("/sys/fs/cgroup"))
        self.cgroup = next(each for each in roots if (each / "cgroup.controllers").exists())
        self.machines = {name: Machine(self, name) for name in hosts}
        self._stack = ExitStack()

    def __enter__(self):
        with ExitStack() as stack:
            self.bay.mkdir(parents=True)
            stack.callback(shutil.rmtree, self.folder)
            # An overlay's upper folder must not lie within its lower one, so it gets its own file system.
            make_disk(self.folder / "systems.img", 24 << 30)
            self.image.parent.mkdir()
            run_tool("mount", "-o", "loop", str(self.folder / "systems.img"), str(self.image.parent))
            stack.callback(run_tool, "umount", "--lazy", str(self.image.parent))
            stack.callback(self.network.remove)
            self.network.make()
            for machine in self.machines.values():
                stack.callback(machine.cut_power)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_):
        self._stack.close()

    def install(self, package: Path, hosts_file: str) -> None:
        """Make the image: the first machine installs the package, and its system becomes everybody's."""
        first = next(iter(self.machines.values()))
        self.image.mkdir()
        _mask_units(self.image / "etc/systemd/system")
        (self.image / "etc/hosts").write_text(hosts_file, encoding="utf-8")
        (self.image / "etc/fstab").touch()
        shutil.copy(package, self.bay / "wormfs.deb")
        first.boot()
        first.run("rm -rf /etc/wormfs /var/lib/wormfs /var/log/wormfs")
        first.run("rm -rf /usr/local/bin/wormfs* /etc/systemd/system/wormfs*")
        first.run("dpkg --install --no-triggers /bay/wormfs.deb && mkdir -p /mnt/wormfs", limit_s=600)
        first.cut_power()
        run_tool("cp", "--archive", "--remove-destination", f"{first.folder}/upper/.", str(self.image))
        first.wipe()


def make_disk(file: Path, size_bytes: int) -> None:
    with file.open("wb") as image:
        image.truncate(size_bytes)
    run_tool("mkfs.ext4", "-q", "-m", "0", "-E", "assume_storage_prezeroed=1", str(file))


def _mask_units(folder: Path) -> None:
    """This machine's own services, such as databases, must not start in each of the others."""
    folder.mkdir(parents=True)
    enabled = {each.name for each in Path("/etc/systemd/system").glob("*.wants/*")}
    for name in {*enabled, "getty.target", "timers.target"}:
        if not name.startswith(_KEPT_UNITS):
            (folder / name).symlink_to("/dev/null")


class Machine:
    def __init__(self, hall: Hall, name: str) -> None:
        self.name, self.folder = name, hall.image.with_name(name)
        self._hall = hall
        self._cgroup = hall.cgroup / hall.network.name(name)
        self._process = None

    def boot(self) -> None:
        """Returns when systemd has started all units that can start."""
        self.switch_on()
        is_up = lambda: self.call("systemctl is-system-running").stdout.strip() in ("running", "degraded")  # noqa: E731
        wait_until(is_up, f"{self.name} has booted", 180)

    def switch_on(self) -> None:
        """Returns when systemd runs."""
        if not self.folder.exists():
            for name in ("upper/etc", "work", "root"):
                (self.folder / name).mkdir(parents=True)
            (self.folder / "upper/etc/hostname").write_text(self.name, encoding="utf-8")
            (self.folder / "upper/etc/machine-id").write_text(uuid.uuid4().hex, encoding="utf-8")
        self._cgroup.mkdir()
        command = [*self._hall.network.within(self.name), "unshare", "--fork", "--pid", "--mount", "--uts"]
        command += ["--ipc", "--cgroup", sys.executable, "-m", __name__, self.folder, self._hall.bay]
        with (self.folder / "console").open("ab") as console:
            self._process = subprocess.Popen(
                ["sh", "-c", 'echo $$ > "$0" && exec "$@"', self._cgroup / "cgroup.procs", *command],
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                start_new_session=True,
            )
        wait_until(lambda: bool(self._init()), f"systemd runs on {self.name}", 180)

    def path(self, inside: str) -> Path:
        """How this process reaches a file of the running machine."""
        return Path(f"/proc/{self._init()}/root{inside}")

    def halt(self) -> None:
        """Its processes stand still until `cut_power`, so that several machines can fail at one instant."""
        (self._cgroup / "cgroup.freeze").write_text("1", encoding="ascii")

    @property
    def is_on(self) -> bool:
        return self._process is not None

    def _init(self) -> str:
        with suppress(FileNotFoundError):
            return (self._cgroup / "init.scope/cgroup.procs").read_text(encoding="ascii").partition("\n")[0]
        return ""

    def cut_power(self) -> None:
        """All its processes are gone at once."""
        if self._process is not None:
            self._process.kill()  # it may not be in the cgroup yet
            (self._cgroup / "cgroup.kill").write_text("1", encoding="ascii")
            self._ended()

    def shut_down(self) -> None:
        """As before a planned reboot."""
        self.call("systemctl poweroff")
        self._ended()

    def _ended(self) -> None:
        self._process.wait(180)
        self._process = None

        def is_removed() -> bool:
            with suppress(OSError):  # its last processes are ending
                for folder, _, _ in os.walk(self._cgroup, topdown=False):
                    Path(folder).rmdir()
            return not self._cgroup.exists()

        wait_until(is_removed, f"the processes of {self.name} are gone")
        # Else the next boot would mount a disk that the kernel is still writing back.
        wait_until(lambda: not set(self.disks()) & _attached_images(), f"the disks of {self.name} are free")

    def wipe(self) -> None:
        """A new system disk."""
        shutil.rmtree(self.folder)

    def disks(self) -> list[str]:
        """The names in /bay of those that its fstab has."""
        fstab = self.folder / "upper/etc/fstab"
        lines = fstab.read_text(encoding="utf-8").splitlines() if fstab.exists() else []
        return [Path(line.split()[0]).name for line in lines if line.startswith("/bay/")]

    def plug(self, disk: str, point: str) -> None:
        """Mount a disk of the bay, now and at each boot. A new name is an empty disk."""
        if not (self._hall.bay / disk).exists():
            make_disk(self._hall.bay / disk, 3 << 30)
        line = f"/bay/{disk} {point} ext4 loop,nofail 0 0"
        self.run(f"mkdir -p {point}; echo '{line}' >> /etc/fstab; mount {point}")

    def unplug(self, point: str) -> None:
        self.run(f"umount {point} && sed -i '\\| {point} |d' /etc/fstab && rmdir {point}")

    def command(self, line: str) -> list[str]:
        inside = ["nsenter", "--target", self._init(), "--all", "--root", "--wd"]
        return [*inside, "env", "--ignore-environment", *_ENVIRONMENT, "bash", "-c", line]

    def call(self, line: str, limit_s: float = 400) -> subprocess.CompletedProcess[str]:
        """A command of root's shell, whatever its exit code."""
        given = {"capture_output": True, "text": True, "stdin": subprocess.DEVNULL, "timeout": limit_s}
        return subprocess.run(self.command(line), check=False, **given)

    def run(self, line: str, limit_s: float = 400) -> str:
        """A command that must succeed; its standard output."""
        done = self.call(line, limit_s)
        assert done.returncode == 0, f"{self.name}$ {line}\n{done.stdout}{done.stderr}exit {done.returncode}"
        return done.stdout


def _attached_images() -> set[str]:
    found = set()
    for file in Path("/sys/block").glob("loop*/loop/backing_file"):
        with suppress(OSError):
            found.add(Path(file.read_text(encoding="utf-8").strip()).name)
    return found


def _become_systemd(folder: Path, bay: Path) -> None:
    """Runs as the first process of a machine's namespaces."""
    root, layers = folder / "root", f"lowerdir={folder.with_name('image')}:/,upperdir={folder}/upper"
    run_tool("mount", "-t", "overlay", "-o", f"{layers},workdir={folder}/work", "overlay", str(root))
    kinds = {"proc": "proc", "sys": "sysfs", "sys/fs/cgroup": "cgroup2", "run": "tmpfs", "tmp": "tmpfs"}
    for point, kind in (*kinds.items(), ("dev", "tmpfs"), ("dev/shm", "tmpfs"), ("dev/pts", "devpts")):
        (root / point).mkdir(exist_ok=True)
        run_tool(
            "mount",
            "-t",
            kind,
            *(["-o", "mode=755"] if point in ("run", "dev") else []),
            kind,
            str(root / point),
        )
    os.umask(0)
    for name in _DEVICES:
        os.mknod(root / "dev" / name, stat.S_IFCHR | 0o666, Path("/dev", name).stat().st_rdev)
    for number in range(256):
        os.mknod(root / f"dev/loop{number}", stat.S_IFBLK | 0o600, os.makedev(_LOOP_MAJOR, number))
    os.umask(0o022)
    (root / "dev/fd").symlink_to("/proc/self/fd")
    (root / "bay").mkdir(exist_ok=True)
    run_tool("mount", "--bind", str(bay), str(root / "bay"))
    # Programs tell machines apart by the boot id.
    (root / "run/boot-id").write_text(f"{uuid.uuid4()}\n", encoding="ascii")
    run_tool("mount", "--bind", str(root / "run/boot-id"), str(root / "proc/sys/kernel/random/boot_id"))
    os.chdir(root)
    run_tool("pivot_root", ".", "mnt")
    run_tool("umount", "--lazy", "/mnt")
    os.execve(SYSTEMD, [SYSTEMD], dict(each.split("=", 1) for each in _ENVIRONMENT))


if __name__ == "__main__":
    _become_systemd(Path(sys.argv[1]), Path(sys.argv[2]))
