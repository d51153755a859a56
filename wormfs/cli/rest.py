"""How a command acts for a user: over the REST API, with a login or an API key (docs/reference/rest.md).

The machine needs no identity for this, and its own rights do not count.
"""

import argparse
import json
import re
import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

from wormfs.cli.secrets import read_password
from wormfs.core.errors import ERRORS_BY_NAME, ConfigError, ProtocolError, UnavailableError, WormError
from wormfs.core.values.addresses import ADMIN_PORT, complete_address
from wormfs.rpc.methods import Method, Reply, Request
from wormfs.rpc.plain import from_plain, to_plain
from wormfs.security.outside_servers import context_trusting
from wormfs.settings.loader import read_secret

TIMEOUT_S = 60.0
_URL = re.compile(r"https://((?:[A-Za-z0-9.-]+|\[[0-9A-Fa-f:.]+\])(?::[0-9]{1,5})?)/?")


def add_user_options(parser: argparse.ArgumentParser) -> None:
    """Give a command `--url`, and the options that say who the user is."""
    group = parser.add_argument_group("as a user, from any machine")
    group.add_argument("--url", metavar="URL", help="of the web page, such as https://10.0.0.1:7443")
    group.add_argument("--ca", metavar="FILE", type=Path, help="the cluster's trusted.pem")
    group.add_argument("--login", metavar="USER", help="asks for this user's password")
    group.add_argument("--password-file", metavar="FILE", help="has the password; -: the standard input")
    group.add_argument("--key-file", metavar="FILE", type=Path, help="has an API key, instead of --login")


def is_for_user(arguments: argparse.Namespace) -> bool:
    """Whether the command has any of these options."""
    return any((arguments.url, arguments.ca, arguments.login, arguments.password_file, arguments.key_file))


class RestClient:
    """One server, and the proof of one user. It follows no redirect, so no other server gets the proof."""

    def __init__(self, url: str, ca_file: Path | None) -> None:
        """Raises ConfigError."""
        if "://" not in url:
            with suppress(ValueError):
                url = f"https://{complete_address(url.removesuffix('/'), ADMIN_PORT)}"
        found = _URL.fullmatch(url)
        if found is None:
            raise ConfigError("--url must name the web page, such as https://10.0.0.1:7443")
        self._url, self._address = url, found[1]
        try:
            self._tls = context_trusting(ca_file)
        except OSError as error:
            raise ConfigError(f"--ca {ca_file} cannot be used: {error.strerror}") from None
        self.headers = {"Content-Type": "application/json"}

    def call(self, route: str, method: Method[Request, Reply], request: Request) -> Reply:
        """An admin operation. `route`: verb and path, as in web/api/operations.py. Raises as `send`."""
        verb, path = route.split()
        fields = to_plain(request)
        path = re.sub(r"{(\w+)}", lambda name: quote(fields.pop(name[1]), safe=""), path)
        if verb == "GET":
            return from_plain(method.reply, self.send(verb, f"{path}?{urlencode(fields)}"))
        return from_plain(method.reply, self.send(verb, path, fields))

    def send(self, verb: str, path: str, body: Mapping[str, object] | None = None) -> Any:
        """The JSON of the reply. Raises the server's error, ConfigError, UnavailableError, ProtocolError."""
        connection = HTTPSConnection(self._address, timeout=TIMEOUT_S, context=self._tls)
        try:
            connection.request(verb, f"/api/v1{path}", json.dumps(body) if body else None, self.headers)
            response = connection.getresponse()
            content = response.read()
        except ssl.SSLCertVerificationError as error:
            raise ConfigError(
                f"{self._url} cannot be trusted ({error.verify_message}): check the address, and give "
                "the cluster's trusted.pem with --ca"
            ) from None
        except (OSError, HTTPException) as error:
            raise UnavailableError(f"{self._url} does not answer: {error}") from None
        finally:
            connection.close()
        if cookie := response.getheader("Set-Cookie"):
            self.headers["Cookie"] = cookie.partition(";")[0]
        try:
            plain = json.loads(content or "{}")
            if response.status < HTTPStatus.MULTIPLE_CHOICES:
                return plain
            kind, detail = plain["type"].removeprefix("urn:wormfs:"), plain["detail"]
        except (
            ValueError,
            KeyError,
        ):  # such as the error page of a reverse proxy
            failure = UnavailableError if response.status >= HTTPStatus.BAD_GATEWAY else ProtocolError
            raise failure(f"the answer of {self._url} ({response.status}) is not from WormFS") from None
        raise ERRORS_BY_NAME.get(kind, WormError)(detail)


@contextmanager
def as_user(arguments: argparse.Namespace) -> Iterator[RestClient]:
    """A client for the user whom the options name. A login ends with the block. Raises as RestClient.send."""
    if not arguments.url or bool(arguments.login) == bool(arguments.key_file):
        raise ConfigError("to act as a user, give --url, and either --login or --key-file")
    client = RestClient(arguments.url, arguments.ca)
    if arguments.key_file:
        key = read_secret(arguments.key_file, "--key-file").strip()
        if not (key.isascii() and key.isprintable()):
            raise ConfigError(f"--key-file {arguments.key_file} must have one line: the API key")
        client.headers["Authorization"] = f"Bearer {key}"
        yield client
        return
    password = read_password(arguments.password_file, f"password of {arguments.login}: ")
    client.send("POST", "/session", {"name": arguments.login, "password": password})
    try:
        yield client
    finally:
        with suppress(WormError):  # the login also ends by itself
            client.send("DELETE", "/session")
