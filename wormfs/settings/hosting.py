"""`hosting:` of node.yaml: servers of many owners (docs/hosting/hosting.md)."""

from dataclasses import dataclass
from pathlib import Path

from wormfs.core.errors import ConfigError
from wormfs.settings.kinds import BOOLEAN, FULL_TEXT, PATH, choice, duration, integer, optional, rate, size
from wormfs.settings.loader import section, setting


@dataclass(frozen=True, slots=True)
class RegistrationConfig:
    """`hosting.registration:`."""

    allow: str = setting(choice("nobody", "invited", "everybody"), default="nobody")
    invitation_file: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009 - it makes a field
    folder: str = setting(FULL_TEXT, default="/users")
    quota_bytes: int = setting(size(0, 1 << 60), default=10 << 30)
    quota_files: int = setting(integer(0, 1 << 40), default=100_000)
    per_address: int = setting(integer(1, 10_000), default=5)
    users_max: int = setting(integer(1, 10_000), default=1000)

    def __post_init__(self) -> None:
        object.__setattr__(self, "invitation_file", self.invitation_file or None)
        if (self.allow == "invited") != (self.invitation_file is not None) and self.allow != "nobody":
            raise ConfigError("`allow: invited` and invitation_file belong together: give both or none")
        if not self.folder.startswith("/") or self.folder.endswith("/"):
            raise ConfigError("folder is a path in the cluster below its root, such as /users")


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
    relay_rate_bytes: int = setting(rate(1 << 40), default=0)
    registration: RegistrationConfig = section(RegistrationConfig)  # noqa: RUF009 - it makes a field

    @property
    def may_register(self) -> str:
        """Who may register: `nobody`, `invited` or `everybody`."""
        return self.registration.allow if self.enabled else "nobody"
