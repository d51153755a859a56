"""docs/monitoring in Debian's Prometheus: each rule, unchanged, fires for a real fault, and only then."""

import datetime
import errno
import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
import yaml

from tests.monitoring.watched import DOCS, ask, fetch, free_address, metrics_address, prepared, settings_of
from tests.support.clusters.harness import Cluster, freeze, run, run_well, wait_until
from tests.support.clusters.server_programs import server_program
from wormfs.core.auth.identities import Identity, Kind
from wormfs.core.placement.disk_health import Day
from wormfs.dev.layout import DevSize
from wormfs.node.monitoring.forecast import DAY_S, sample_of
from wormfs.rpc import methods as m
from wormfs.rpc.v1.monitoring_pb2 import Ledger
from wormfs.security.ca import CA_VALID_DAYS, CertificateAuthority
from wormfs.security.offline import give_identity
from wormfs.store.disk_history import DiskHistory
from wormfs.store.layout import HEALTH_NAME

pytestmark = [pytest.mark.unsampled, pytest.mark.cluster, pytest.mark.fuse]
FOR_S = 60
NOTICED_S = 60
"""The time that a fault may take to show in the metrics, on a busy machine."""
MIB = 1 << 20
ONLY_IN_PROMETHEUS = {
    "TargetDown",
    "ProcessStalls",
    "MountErrors",
    "MountDisconnected",
    "ReceiverFailing",
    "MetadataProblem",
}


@pytest.fixture(scope="module")
def programs() -> Path:
    """The folder of prometheus and promtool."""
    return server_program("promtool").parent


def test_promtool_accepts_the_files(programs: Path) -> None:
    subprocess.run(
        [programs / "promtool", "check", "config", "--lint-fatal", DOCS / "prometheus.yml"], check=True
    )
    subprocess.run(
        [programs / "promtool", "test", "rules", Path(__file__).with_name("alerts_test.yml")], check=True
    )


class Prometheus:
    def __init__(self) -> None:
        self.address = free_address()

    @contextmanager
    def running(self, programs: Path, folder: Path, jobs: dict[str, list[str]]) -> Iterator[None]:
        config = {
            "global": {"scrape_interval": "5s", "evaluation_interval": "1s"},
            "rule_files": [str(DOCS / "alerts.yml")],
            "scrape_configs": [{"job_name": job, "static_configs": [{"targets": jobs[job]}]} for job in jobs],
        }
        (folder / "prometheus.yml").write_text(yaml.safe_dump(config))
        options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=warn"]
        command = [str(programs / "prometheus"), *options, f"--web.listen-address={self.address}"]
        with subprocess.Popen(command, cwd=folder) as process:
            try:
                wait_until(self._is_ready, "Prometheus is ready", 60)
                yield
            finally:
                process.kill()

    def _is_ready(self) -> bool:
        with suppress(OSError):
            return bool(fetch(self.address, "/-/ready"))
        return False

    def query(self, expression: str) -> Any:
        time.sleep(0.2)  # callers poll for minutes
        return json.loads(fetch(self.address, f"/api/v1/query?query={quote(expression)}"))["data"]["result"]

    def alerts(self, labels: str) -> set[str]:
        return {
            each["metric"]["alertname"].removeprefix("WormFS") for each in self.query(f"ALERTS{{{labels}}}")
        }

    @contextmanager
    def expecting(
        self, names: str, cluster: Cluster, node: int, meanwhile: Callable[[], None] = lambda: None
    ) -> Iterator[None]:
        """The block makes faults. These alerts then fire in their time, in Prometheus and built in."""
        waiting, began_s = set(names.split()), time.monotonic()
        assert not waiting & self.alerts('alertstate="firing"')
        yield
        made_s = time.monotonic()
        while waiting:
            assert time.monotonic() < made_s + FOR_S + NOTICED_S, f"silent: {waiting}"
            meanwhile()
            for name in waiting & self.alerts('alertstate="firing"'):
                print(f"{name} fired after {time.monotonic() - began_s:.0f} s")
                assert time.monotonic() > began_s + FOR_S - 1
                waiting.remove(name)
        built_in = {each.name for each in ask(cluster, node, m.MONITORING_LIST_ALERTS).firing}
        assert set(names.split()) - ONLY_IN_PROMETHEUS <= built_in


@contextmanager
def _watched(
    programs: Path, folder: Path, size: DevSize, **settings: object
) -> Iterator[tuple[Cluster, Prometheus]]:
    """A cluster on disks of 1 GiB, with a mount and a file. Prometheus has found nothing wrong with it."""
    with ExitStack() as disks, prepared(folder, size, repair_after="1h", **settings) as cluster:
        for disk in cluster.folder.glob("node-*/disk-*"):
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1g", "disk", disk], check=True)
            disks.callback(subprocess.run, ["umount", "--quiet", "--lazy", *[str(disk)] * 2])  # see _hide
        mount, prometheus = free_address(), Prometheus()
        point = cluster.up().mount("mnt", "--metrics", mount)
        (folder / "file").write_bytes(os.urandom(16 * MIB))
        cluster.wormfs("put", folder / "file", "/file")
        run_well("metadata", "backup", "--cluster", cluster.addresses, folder / "backup")
        nodes = [metrics_address(cluster, node) for node in range(1, size.nodes + 1)]
        with prometheus.running(programs, folder, {"wormfs": nodes, "wormfs-mounts": [mount]}):
            run_well("bench", point, "--size", "8MiB", "--files", "20")
            wait_until(
                lambda: bool(prometheus.query("min(count_over_time(up[5m])) > 14")), "70 s are scraped", 150
            )
            assert not prometheus.query('ALERTS or count_over_time(ALERTS{alertstate="firing"}[5m])')
            assert not ask(cluster, 1, m.MONITORING_LIST_ALERTS).firing
            for address in (*nodes, mount):
                subprocess.run(
                    [programs / "promtool", "check", "metrics"], input=fetch(address), text=True, check=True
                )
            yield cluster, prometheus


def _empty_panels(prometheus: Prometheus) -> set[str]:
    text = (DOCS / "dashboard.json").read_text().replace("$job", "wormfs").replace("$__rate_interval", "1m")
    panels = json.loads(text)["panels"]
    return {
        each["title"]
        for each in panels
        for one in each.get("targets", ())
        if not prometheus.query(one["expr"])
    }


LOSSES = (
    "NodeOffline TargetDown EtcdMemberDown NoRedundancy ScrubFoundDamage",
    "DiskOffline DataUnreadable RepairStuck MountErrors",
    "NoMaster MountDisconnected",
)
NEGLECT = (
    "BackupOld SpaceRunsOut CertificateExpires ReceiverFailing DiskFull SpaceLow ProcessStalls "
    "DiskSuspect DiskFailing BackupStale S3Failing OidcFailing",
    "MetadataProblem CannotWrite JobStuck",
)
CRASHES = ("MountCrashed MountLostData MountUnsupervised",)
"""alerts_test.yml has the rules, and fuse/test_mount_stays.py the faults with their metrics."""
DEBTS = ("CreditsLow", "CreditsOut")
OF_RELEASES = ("OldClients",)
"""alerts_test.yml has the rule, and release/test_upgrade.py the fault."""
EXPORTS = ("ExportDown",)
"""alerts_test.yml has the rule, and exports/test_command.py the fault."""
WEBHOOKS = ("WebhookFailing",)
"""alerts_test.yml has the rule, and s3/test_notifications.py the fault."""
MIRRORS = ("MirrorBehind",)
"""alerts_test.yml has the rule, and mirrors/test_link.py the fault."""
BUGS = ("WorkerFailing",)
"""alerts_test.yml has the rule, and unit/node/test_failing_workers.py the fault."""
CLASSES = ("ClassFull",)
"""alerts_test.yml has the rule, and cluster/test_classes.py the fault."""
OF_THE_STORM = ("DiskSlow",)
"""alerts_test.yml has the rule, and storm/sick/data_faults.py the fault."""
OF_YEARS = ("CertificateOrClock",)
"""alerts_test.yml has the rule, and security/test_expiry.py the faults."""
TOO_SLOW = ("CatalogOld",)
"""Its fault takes ten minutes. alerts_test.yml has the rule, and unit/rescue/test_catalog.py the fault."""


def test_each_rule_has_a_fault_here() -> None:
    rules = yaml.safe_load((DOCS / "alerts.yml").read_text())["groups"][0]["rules"]
    tested = " ".join(
        LOSSES
        + NEGLECT
        + CRASHES
        + DEBTS
        + OF_RELEASES
        + EXPORTS
        + BUGS
        + OF_THE_STORM
        + OF_YEARS
        + TOO_SLOW
        + WEBHOOKS
        + MIRRORS
        + CLASSES
    ).split()
    assert {rule["alert"].removeprefix("WormFS") for rule in rules if "alert" in rule} == set(tested)


@pytest.mark.timeout(1200)
def test_lost_servers_and_disks(programs: Path, short_folder: Callable[[], Path]) -> None:
    with _watched(programs, short_folder(), DevSize(4, 1, 3, 1, "etcd")) as (cluster, prometheus):
        master = cluster.master()
        first, second = {1, 2, 3} - {master}
        with prometheus.expecting(LOSSES[0], cluster, master):
            chunk = json.loads(cluster.wormfs("locate", "--json", "/file"))["stripes"][0]["chunks"][0]
            os.truncate(chunk["path"], 100_000)
            run("scrub", "--deep", "--watch", "--cluster", cluster.addresses)
            cluster.stop(first)
        assert _empty_panels(prometheus) == {"Full in"}
        with prometheus.expecting(LOSSES[1], cluster, master):
            _hide(cluster.disk(4))
            wait_until(
                lambda: ask(cluster, master, m.CLUSTER_GET_STATUS).stripes_lost > 0, "the disk is missed"
            )
            ask(cluster, master, m.CLUSTER_REPAIR_NOW)
            with pytest.raises(OSError, match=os.strerror(errno.EIO)):
                (cluster.mounts[0] / "file").read_bytes()
        with prometheus.expecting(LOSSES[2], cluster, master):
            cluster.stop(second)
        cluster.stop(4)
        subprocess.run(["umount", cluster.disk(4)], check=True)
        cluster.up()
        lasting = {"ScrubFoundDamage", "MountErrors"}  # for a day, and for five minutes
        _wait_for_the_end(prometheus, cluster, lasting)


def _wait_for_the_end(prometheus, cluster, lasting):
    """Wait until no other alerts are left. On disks of 1 GiB a backup is soon stale, so take another."""
    wait_until(lambda: not run("fsck", "--cluster", cluster.addresses).returncode, "a clean fsck", NOTICED_S)
    run_well("metadata", "backup", "--cluster", cluster.addresses, cluster.folder / "new-backup")
    with suppress(AssertionError):  # the next line names them
        wait_until(lambda: prometheus.alerts("") <= lasting, "the alerts have ended", NOTICED_S)
    assert prometheus.alerts("") - lasting == set(), run("status", "--cluster", cluster.addresses).stdout


def _hide(disk: Path) -> None:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "ro", "empty", disk], check=True)


def _fill(disk: Path, free_bytes: int) -> None:
    with (disk / f"ballast-{free_bytes}").open("xb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(disk).free - free_bytes)


def _age(cluster: Cluster) -> None:
    """Give the node a past: an old backup, a day in which its disks filled, an old authority, I/O errors."""
    status, now = ask(cluster, 1, m.CLUSTER_GET_STATUS), datetime.datetime.now(datetime.UTC)
    cluster.stop(1)
    cluster_id, now_s = status.map.cluster_id, int(now.timestamp())
    past = Ledger(
        cluster_id=cluster_id, backup_ns=(now_s - 9 * DAY_S) * 10**9, space=sample_of(status, now_s - DAY_S)
    )
    past.backup.taken_ns, past.backup.stale = past.backup_ns, "chunks that it may need were deleted"
    (cluster.folder / "node-1/audit/monitoring").write_bytes(past.SerializeToString())
    old = CertificateAuthority.form(cluster_id, now - datetime.timedelta(days=CA_VALID_DAYS - 10))
    identity = Identity(cluster_id, Kind.NODE, "node-1")
    give_identity(cluster.folder / "node-1/security", old, identity, now)  # without the key it cannot renew
    for count, disk in enumerate(status.map.disks[:2], 1):
        history = DiskHistory(disk.uuid)
        history.add(Day(int(now_s // DAY_S), io_errors=count))
        (Path(disk.path) / HEALTH_NAME).write_bytes(history.packed())
    cluster.start(1)


@pytest.mark.timeout(1200)
def test_a_neglected_server(programs: Path, short_folder: Callable[[], Path]) -> None:
    size, alerts = DevSize(1, 3, 1, 1, "embedded"), {"command": "false"}
    with _watched(programs, short_folder(), size, alerts=alerts, disk_health={"take_out": False}) as (
        cluster,
        prometheus,
    ):

        def stall() -> None:
            freeze(cluster.pid(1))
            time.sleep(2)  # the fault itself
            os.kill(cluster.pid(1), signal.SIGCONT)

        with prometheus.expecting(NEGLECT[0], cluster, 1, stall):
            settings_of(cluster, 1, s3={"listen": free_address(), "cert_file": "/gone", "key_file": "/gone"})
            nobody = f"https://{free_address()}"
            settings_of(cluster, 1, oidc={"issuer": nobody, "client_id": "wormfs", "groups": {"staff": {}}})
            _age(cluster)
            for disk, free_mib in ((1, 120), (2, 120), (3, 60)):
                _fill(cluster.disk(1, disk), free_mib * MIB)
        assert "Full in" not in _empty_panels(prometheus)
        with prometheus.expecting(NEGLECT[1], cluster, 1):
            _fill(cluster.disk(1, 2), 60 * MIB)
            wait_until(lambda: not ask(cluster, 1, m.CLUSTER_GET_STATUS).room_bytes, "no space is left")
            run_well("policy", "set", "/", "2+1", "--convert", "--cluster", cluster.addresses)
            for disk in (2, 3):
                _hide(cluster.disk(1, disk))


@pytest.mark.timeout(1200)
def test_an_account_in_debt(programs: Path, short_folder: Callable[[], Path]) -> None:
    folder, size = short_folder(), DevSize(1, 3, 1, 1, "embedded")
    with _watched(programs, folder, size, hosting={"enabled": True, "hour": 1}) as (cluster, prometheus):
        cluster.wormfs("user add", "anna", "--no-password")
        cluster.wormfs("mkdir", "/anna")
        cluster.wormfs("share create", "/anna", "--payer", "anna")
        with prometheus.expecting(DEBTS[0], cluster, 1):
            cluster.wormfs("put", folder / "file", "/anna/file")
        with prometheus.expecting(DEBTS[1], cluster, 1):
            wait_until(
                lambda: bool(prometheus.alerts('alertname="WormFSCreditsOut"')), "7 days are over", 240
            )
        cluster.wormfs("credits give", "anna", "1")
        _wait_for_the_end(prometheus, cluster, set())
