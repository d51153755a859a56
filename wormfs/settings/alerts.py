"""The settings `alerts:` of nodes."""

import re
import shlex
from dataclasses import dataclass, replace
from pathlib import Path
from urllib.parse import urlsplit

from wormfs.core.alert_names import ALERT_NAMES
from wormfs.core.errors import ConfigError
from wormfs.core.values.addresses import complete_address
from wormfs.settings.kinds import (
    FULL_TEXT,
    PATH,
    SECRET,
    address,
    choice,
    duration,
    integer,
    is_loopback,
    list_of,
    optional,
)
from wormfs.settings.loader import read_secret, section, setting

_DAY_S = 86400.0
_MAILBOX = re.compile(r"[^\s@<>,;]+@[^\s@<>,;]+")
_ALERT = replace(
    choice(*ALERT_NAMES, aliases={f"WormFS{name}": name for name in ALERT_NAMES}),  # as Prometheus names them
    expected="names of alerts, such as SpaceLow",
)
_BETWEEN_URLS = re.compile(r",\s+")  # a URL may hold a comma, but no space
_URLS = replace(list_of(FULL_TEXT, _BETWEEN_URLS.split), is_secret=True)


def _muted(value: object) -> str:
    """An unknown name stays as it is: older releases started with it. See `mute_problem`."""
    try:
        return str(_ALERT.parse(value))
    except ValueError:
        return str(FULL_TEXT.parse(value))


@dataclass(frozen=True, slots=True)
class EmailConfig:
    """`alerts: email:`."""

    to: tuple[str, ...] = setting(list_of(FULL_TEXT), default=())
    sender: str = setting(optional(FULL_TEXT), default="")
    server: str = setting(address(None), default="localhost:25")
    security: str = setting(choice("auto", "starttls", "tls", "plain"), default="auto")
    ca_file: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009 - it makes a field
    user: str = setting(optional(FULL_TEXT), default="")
    password_file: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009
    password: str = setting(SECRET, default="")

    def __post_init__(self) -> None:
        for name in ("ca_file", "password_file"):
            object.__setattr__(self, name, getattr(self, name) or None)
        for mailbox in filter(None, (*self.to, self.sender)):
            if not _MAILBOX.fullmatch(mailbox):
                raise ConfigError(f"{mailbox!r} is no e-mail address such as anna@example.org")
        if self.server.startswith("unix:"):
            raise ConfigError("server is host:port")
        port = 465 if self.security == "tls" else 587 if self.user else 25
        object.__setattr__(self, "server", complete_address(self.server, port))
        if self.password and self.password_file:
            raise ConfigError("give password or password_file, not both")
        if bool(self.user) != bool(self.password or self.password_file):
            raise ConfigError("user and password (or password_file) belong together: give both or none")
        if self.user and self.security == "plain" and not is_loopback(self.server):
            raise ConfigError("`security: plain` would show the password to the network: use starttls or tls")

    def read_password(self) -> str:
        """The password, from the setting or from its file. Raises ConfigError."""
        file = self.password_file
        return read_secret(file, "alerts.email.password_file") if file else self.password

    @property
    def chosen_security(self) -> str:
        """`security`, with `auto` replaced by the choice that fits the server."""
        if self.security != "auto":
            return self.security
        return "tls" if self.server.endswith(":465") else "plain" if is_loopback(self.server) else "starttls"


@dataclass(frozen=True, slots=True)
class AlertsConfig:
    """`alerts:`."""

    email: EmailConfig = section(EmailConfig)  # noqa: RUF009 - it makes a field
    webhook: tuple[str, ...] = setting(_URLS, default=())
    command: str = setting(optional(FULL_TEXT), default="")
    mute: tuple[str, ...] = setting(list_of(replace(_ALERT, parse=_muted)), default=())
    interval_s: float = setting(duration(0.1, 600), default=5.0)
    after_s: float = setting(duration(0, _DAY_S), default=30.0)
    repeat_s: float = setting(duration(0, 365 * _DAY_S), default=_DAY_S)
    free_percent: int = setting(integer(0, 100), default=10)
    full_within_s: float = setting(duration(0, 365 * _DAY_S), default=7 * _DAY_S)
    backup_age_s: float = setting(duration(0, 3650 * _DAY_S), default=8 * _DAY_S)

    def __post_init__(self) -> None:
        # The messages do not repeat the values: URLs and arguments are often secret.
        for number, url in enumerate(self.webhook, 1):
            if not is_url(url):
                raise ConfigError(f"webhook {number} is no URL such as https://chat.example.org/hooks/KEY")
        try:
            shlex.split(self.command)
        except ValueError as error:
            raise ConfigError(f"command: {str(error).lower()}") from None

    def mute_problem(self) -> str:
        """One line about the names in `mute` that no alert has; empty: there are none."""
        complaints = []
        for name in self.mute:
            try:
                _ALERT.parse(name)
            except ValueError as error:
                complaints.append(f"no alert is named {name!r}" + (f" ({error})" if str(error) else ""))
        return f"alerts.mute: {', '.join(complaints)}" if complaints else ""


def is_url(text: str) -> bool:
    """Whether a webhook can have this address."""
    try:
        parts = urlsplit(text)
        has_host = bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False
    return has_host and parts.scheme in ("http", "https") and re.fullmatch("[!-~]+", text) is not None
