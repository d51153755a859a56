"""The settings `metrics:` of nodes and mounts."""

from dataclasses import dataclass
from pathlib import Path

from wormfs.core.errors import ConfigError
from wormfs.core.values.addresses import METRICS_PORT
from wormfs.settings.kinds import (
    BOOLEAN,
    PATH,
    address,
    is_loopback,
    optional,
)
from wormfs.settings.loader import setting


@dataclass(frozen=True, slots=True)
class MetricsConfig:
    """`metrics:`, a port for Prometheus. Without `listen` there is none."""

    listen: str = setting(optional(address(METRICS_PORT)), default="")
    cert_file: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009 - it makes a field
    key_file: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009
    token_file: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009
    public: bool = setting(BOOLEAN, default=False)

    def __post_init__(self) -> None:
        for name in ("cert_file", "key_file", "token_file"):
            object.__setattr__(self, name, getattr(self, name) or None)
        if self.listen.startswith("unix:"):
            raise ConfigError("listen is host:port")
        if (self.cert_file is None) != (self.key_file is None):
            raise ConfigError("cert_file and key_file belong together: give both or none")
        guarded = self.cert_file is not None and self.token_file is not None
        if self.listen and not (is_loopback(self.listen) or guarded or self.public):
            raise ConfigError(
                f"other machines can reach {self.listen}: set metrics.cert_file, key_file and token_file, "
                "or `public: true` if everybody there may read the metrics"
            )
