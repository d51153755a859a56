"""The cluster's settings on their way from the master's state to a node's file."""

from pathlib import Path

import trio

from tests.unit.node.serving import open_machine
from wormfs.master.config import StoredConfig
from wormfs.node.config_copy import ConfigCopy
from wormfs.security.cluster_keys import ClusterKeys
from wormfs.settings.node import NodeConfig

URL = "https://chat.example/SECRET"


async def test_a_master_without_the_cluster_key_takes_no_secret_from_the_nodes(tmp_path: Path) -> None:
    machine, keys, none = open_machine(tmp_path), ClusterKeys(tmp_path / "a"), ClusterKeys(tmp_path / "b")
    keys.make(1)
    own = NodeConfig(disks=(tmp_path,), home=tmp_path / "home")
    first, second, node = StoredConfig(machine, keys), StoredConfig(machine, none), ConfigCopy(own)
    first.change({"alerts.webhook": URL}, ())
    node.take(first.copy())

    second.change({"repair_after": "1h"}, ())
    node.take(second.copy())
    assert (second.copy().unreadable, second.key_numbers()) == (["alerts.webhook"], {1})
    assert (node.current.alerts.webhook, node.current.repair_after_s) == ((URL,), 3600)
    none.add(keys.printed())
    assert second.copy() == first.copy()

    file = tmp_path / "home/security/config"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(node.keep_saved)
        while not file.exists():  # noqa: ASYNC110
            await trio.sleep(0.01)
        nursery.cancel_scope.cancel()
    assert ConfigCopy(own, machine.cluster.id).current == node.current
    assert ConfigCopy(own, "another cluster").current == own
    file.write_bytes(b"\xff damaged")
    assert ConfigCopy(own, machine.cluster.id).current == own
    machine.close()
