"""`hosting:` of node.yaml: servers of many owners (docs/hosting.md)."""

from dataclasses import dataclass

from wormfs.settings.kinds import BOOLEAN, choice, duration, integer, size
from wormfs.settings.loader import setting

HOSTING_IS_OFF = "hosting is off: set `hosting.enabled` on all servers that may be master"


@dataclass(frozen=True, slots=True)
class HostingConfig:
    """`hosting:`; config/node.yaml explains every key."""

    enabled: bool = setting(BOOLEAN, default=False)
    announce: bool = setting(BOOLEAN, default=True)
    hour_s: float = setting(duration(0.05, 3600), default=3600.0)
    payment_provider: str = setting(choice("none", "mock"), default="none")
    prove_every_s: float = setting(duration(0.1, 4 * 3600), default=4 * 3600.0)
    read_per_round_bytes: int = setting(size(0, 1 << 50), default=4 << 30)
    proof_links: int = setting(integer(0, 10_000), default=64)
    relay_links: int = setting(integer(0, 100_000), default=2048)
    relay_rate_bytes: int = setting(size(0, 1 << 40), default=0)
