"""Addresses: `host:port`, `[IPv6]:port` and `unix:/path`, and the shorter forms that people type."""

import ipaddress
import re

from wormfs.core.auth.tokens import is_token

NODE_PORT = 7400
GRPC_PORT = 7401
ADMIN_PORT = 7443
MIRROR_PORT = 7450
S3_PORT = 7480
METRICS_PORT = 7490
ETCD_PORT = 2379
ADDRESS_LENGTH_MAX = 4096

_HOST_NAME = re.compile(r"[\w-]{1,63}(?:\.[\w-]{1,63})*\.?")
_NO_HOSTS = frozenset(
    ("all", "any", "auto", "false", "no", "none", "null", "off", "on", "true", "unix", "yes")
)
"""Without a port, these words are attempts to turn something on or off."""


def split_address(text: str) -> tuple[str, int]:
    """The host, without brackets, and the port of `host:port`."""
    host, _, port = text.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host or "[" in host:
        raise ValueError("write an IPv6 host in brackets, as in [::1]:7400")
    if not host:
        raise ValueError("it needs a host and a port")
    if not re.fullmatch("[0-9]{1,5}", port) or int(port) > 65_535:
        raise ValueError("a port is a number up to 65535")
    return host, int(port)


def complete_address(value: object, port: int | None) -> str:
    """The full form of a typed address. A host alone gets `port`; with None it stays alone."""
    if not isinstance(value, int | str) or isinstance(value, bool):
        raise TypeError
    text = str(value).strip()
    if len(text) > ADDRESS_LENGTH_MAX:
        raise ValueError(f"longer than {ADDRESS_LENGTH_MAX} characters")
    if text.startswith(("unix:", "/")):
        if not text.removeprefix("unix:").startswith("/"):
            raise ValueError("a unix socket needs an absolute path")
        return f"unix:{text.removeprefix('unix:')}"
    if scheme := re.match(r"\w+://", text):
        raise ValueError(f"leave out {scheme[0]}")
    if re.search(r"[\s,;]", text):
        raise ValueError("this is more than one address")
    if re.fullmatch(r":?[0-9]+", text):
        raise ValueError(f"a port needs its host, as in 127.0.0.1:{text.lstrip(':')}")
    host = _host_alone(text)
    if host is None:
        split_address(text)
        return text
    return host if port is None else f"{host}:{port}"


def _host_alone(text: str) -> str | None:
    """The host as it stands before a port. None: the text has a port."""
    if text.startswith("[") and text.endswith("]") and _is_ip(text[1:-1], 6):
        return text
    if _is_ip(text, 6):
        front, _, last = text.rpartition(":")
        if last.isdecimal() and _is_ip(front, 6):
            raise ValueError(f"it is ambiguous: write [{front}]:{last} or [{text}]")
        return f"[{text}]"
    if ":" in text:
        return None
    is_numeric = re.fullmatch(r"[0-9.]+", text)
    is_host = _is_ip(text, 4) if is_numeric else _HOST_NAME.fullmatch(text)
    if not is_host or is_token(text) or text.lower() in _NO_HOSTS:
        raise ValueError
    return text


def _is_ip(text: str, version: int) -> bool:
    try:
        return ipaddress.ip_address(text).version == version
    except ValueError:
        return False
