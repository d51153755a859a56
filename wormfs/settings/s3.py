"""The settings `s3:` of a node."""

import re
from dataclasses import dataclass, field
from pathlib import Path

import yaml

from wormfs.core.errors import ConfigError
from wormfs.core.objects.notifications import WEBHOOK_NAME
from wormfs.core.values.addresses import S3_PORT
from wormfs.settings.alerts import is_url
from wormfs.settings.kinds import (
    BOOLEAN,
    FULL_TEXT,
    PATH,
    ValueKind,
    address,
    duration,
    integer,
    is_loopback,
    list_of,
    optional,
)
from wormfs.settings.loader import setting
from wormfs.system.cores import usable_cores

_DEFAULT_PROCESSES_MAX = 16
_DOMAIN = re.compile(
    r"(?=.{1,189}$)([a-z0-9-]{1,63}\.)*[a-z][a-z0-9-]{0,62}"
)  # a bucket's name needs 64 more
_ORIGIN = re.compile(r"\*|[a-z][a-z0-9+.-]{0,31}://[a-z0-9*.:\[\]_-]{1,261}")
_REGION = re.compile(r"[A-Za-z0-9_-]{1,63}")
WEBHOOKS_MAX = 64
TOKEN = re.compile(r"[!-~]{1,8192}( [!-~]{1,8192})?")
"""What a webhook's header Authorization can be made of."""


@dataclass(frozen=True, slots=True)
class Webhook:
    """A receiver of bucket notifications."""

    name: str
    url: str = field(repr=False)
    token_file: Path | None = None
    ca_file: Path | None = None
    token: str = field(default="", repr=False)


def _webhook(name: object, given: object) -> Webhook:
    if isinstance(name, bool) or not WEBHOOK_NAME.fullmatch(str(name)):
        raise ValueError("a name has up to 64 letters, digits, - and _")
    values = given if isinstance(given, dict) else {"url": given}
    if values.keys() - {"url", "token", "token_file", "ca_file"}:
        raise ValueError(f"{name} can have url, token, token_file and ca_file")
    if not isinstance(url := values.get("url"), str) or not is_url(url):
        raise ValueError(f"{name} needs a url such as https://app.example.org/events")
    token = values.get("token", "")
    if token != "" and not (isinstance(token, str) and TOKEN.fullmatch(token)):
        raise ValueError(f"the token of {name} must be one or two words of ASCII, in quotes")
    if token and values.get("token_file"):
        raise ValueError(f"{name} can have token or token_file, not both")
    files = {key: PATH.parse(value) for key, value in values.items() if key.endswith("_file") and value}
    return Webhook(str(name), url, token=token, **files)


def _webhooks(value: object) -> tuple[Webhook, ...]:
    if isinstance(value, str):  # from a variable or a flag
        try:
            value = yaml.safe_load(value) or {}
        except yaml.YAMLError:
            raise ValueError from None
    if not isinstance(value, dict):
        raise TypeError
    if len(value) > WEBHOOKS_MAX:
        raise ValueError(f"at most {WEBHOOKS_MAX}")
    return tuple(_webhook(*each) for each in value.items())


_WEBHOOKS = ValueKind("a mapping such as {NAME: {url: URL, token: TOKEN}}", _webhooks, is_secret=True)


@dataclass(frozen=True, slots=True)
class S3Config:
    """`s3:`, the S3 gateway. Without `listen` there is none."""

    listen: str = setting(optional(address(S3_PORT)), default="")
    processes: int = setting(integer(0, 256), default=0)
    tls: bool | None = setting(BOOLEAN, default=None)
    names: tuple[str, ...] = setting(list_of(FULL_TEXT), default=())
    domains: tuple[str, ...] = setting(list_of(FULL_TEXT), default=())
    cors_origins: tuple[str, ...] = setting(list_of(FULL_TEXT), default=())
    region: str = setting(FULL_TEXT, default="us-east-1")
    lifecycle_day_s: float = setting(duration(0.1, 86_400), default=86_400.0)
    webhooks: tuple[Webhook, ...] = setting(_WEBHOOKS, default=())
    notify_after_s: float = setting(duration(0, 600), default=5.0)
    cert_file: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009 - it makes a field
    key_file: Path | None = setting(optional(PATH), default=None)  # noqa: RUF009

    def __post_init__(self) -> None:
        for name in ("cert_file", "key_file"):
            object.__setattr__(self, name, getattr(self, name) or None)
        object.__setattr__(self, "domains", tuple(each.lower().removesuffix(".") for each in self.domains))
        origins = tuple(each.lower().removesuffix("/") for each in self.cors_origins)
        object.__setattr__(self, "cors_origins", origins)
        for origin in origins:
            if not _ORIGIN.fullmatch(origin):
                raise ConfigError(
                    f"cors_origins: {origin!r} is no origin: write https://app.example.org or '*'"
                )
        if (self.cert_file is None) != (self.key_file is None):
            raise ConfigError("cert_file and key_file belong together: give both or none")
        if self.cert_file is not None and self.tls is False:
            raise ConfigError("cert_file is for HTTPS, but tls is false: leave out one of them")
        if self.listen.startswith("unix:") or self.listen.endswith(":0"):
            raise ConfigError(f"listen is host:port, such as 0.0.0.0:{S3_PORT}")
        if not all(name.isascii() for name in self.names):
            raise ConfigError("names: write names with letters such as ü in their form xn--...")
        for domain in self.domains:
            if not _DOMAIN.fullmatch(domain):
                raise ConfigError(f"domains: {domain!r} is no host name: write one such as s3.example.org")
        if not _REGION.fullmatch(self.region):
            raise ConfigError("region: use up to 63 letters, digits and hyphens, such as us-east-1")

    @property
    def uses_tls(self) -> bool:
        """Unless `tls` decides, only a loopback address without a certificate speaks plain HTTP."""
        if self.tls is not None:
            return self.tls
        return self.cert_file is not None or not is_loopback(self.listen)

    @property
    def process_count(self) -> int:
        """How many processes serve."""
        return self.processes or min(usable_cores(), _DEFAULT_PROCESSES_MAX)
