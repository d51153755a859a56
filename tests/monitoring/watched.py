"""Real clusters with metrics ports and alerts, and what tests ask them."""

import json
import random
import socket
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import yaml
from prometheus_client.parser import text_string_to_metric_families

from tests.support.clusters.harness import Cluster
from wormfs.client.calls import Target, call_any_node
from wormfs.dev.layout import DevFolder, DevSize
from wormfs.rpc.methods import Method, Reply

DOCS = Path(__file__).parents[2] / "docs/monitoring"
QUICK = {"interval": "300ms", "after": "1s", "free_percent": 0}


def free_address(host: str = "") -> str:
    """By default on another loopback address than the nodes', and below the ports of outgoing connections."""
    while True:
        with socket.socket() as probe, suppress(OSError):
            probe.bind((host or f"127.0.1.{random.randrange(2, 255)}", random.randrange(10_000, 32_000)))
            return "{}:{}".format(*probe.getsockname())


def settings_of(cluster: Cluster, node: int, **changes: object) -> Any:
    """A node's settings, after these changes."""
    file = cluster.folder / f"node-{node}/node.yaml"
    found = yaml.safe_load(file.read_text()) | changes
    if changes:
        found.pop("admin", None)
        file.write_text(yaml.safe_dump(found))
    return found


def metrics_address(cluster: Cluster, node: int) -> str:
    return str(settings_of(cluster, node)["metrics"]["listen"])


@contextmanager
def prepared(folder: Path, size: DevSize, **settings: object) -> Iterator[Cluster]:
    """A cluster that is not started yet. Each node has a metrics port, and these settings."""
    cluster = Cluster(folder / "c")
    DevFolder(cluster.folder).make(size)
    for node in range(1, size.nodes + 1):
        settings_of(cluster, node, metrics={"listen": free_address()}, **settings)
    try:
        yield cluster
        logs = [*cluster.folder.glob("node-*/log"), *cluster.folder.glob("*.log")]
        assert not [log for log in logs if "Traceback" in log.read_text()]
    finally:
        print(*cluster.log_tails(), sep="\n")
        cluster.tear_down()


def ask(cluster: Cluster, node: int, method: Method[Any, Reply]) -> Reply:
    return call_any_node(Target((cluster.local(node),), 30), method, method.request())


def fetch(address: str, path: str = "/metrics") -> str:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with direct.open(f"http://{address}{path}", timeout=20) as reply:
            return str(reply.read().decode())
    except urllib.error.HTTPError as error:
        error.close()
        raise


def figure(address: str, name: str, /, **labels: str) -> float:
    """The sum of a metric's samples that have these labels."""
    samples = (each for family in text_string_to_metric_families(fetch(address)) for each in family.samples)
    return sum(each.value for each in samples if each.name == name and labels.items() <= each.labels.items())


def told(file: Path) -> list[str]:
    """What the receiver `tee -a FILE` got, such as `firing NodeOffline node-2`."""
    lines = file.read_text().splitlines() if file.exists() else []
    alerts = (alert for line in lines for alert in json.loads(line)["alerts"])
    return [f"{each['status']} {each['name']} {each['subject']}".strip() for each in alerts]
