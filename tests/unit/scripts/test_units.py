"""What the systemd units promise about a boot."""

from pathlib import Path

CONFIG = Path(__file__).parents[3] / "config"
NODE = "wormfs-node.service"


def values(unit: str, key: str) -> list[str]:
    lines = (CONFIG / unit).read_text().splitlines()
    return [word for line in lines if line.startswith(f"{key}=") for word in line.partition("=")[2].split()]


def test_logins_and_the_boot_do_not_wait_for_the_node() -> None:
    waiting = [each.name for each in CONFIG.glob("*.service") if NODE in values(each.name, "After")]
    assert [unit for unit in waiting if values(unit, "Before")] == []
    assert (values(NODE, "DefaultDependencies"), values(NODE, "Before")) == (["no"], ["shutdown.target"])
    assert "wormfs-flush.service'" in values(NODE, "ExecStop")  # at a shutdown the order is the other way


def test_systemd_gives_the_node_up_only_for_its_configuration() -> None:
    assert values(NODE, "StartLimitIntervalSec") == ["0"]
    assert values(NODE, "RestartPreventExitStatus") == ["2"]
    assert values(NODE, "Requires") + values(NODE, "RequiresMountsFor") == ["sysinit.target"]
