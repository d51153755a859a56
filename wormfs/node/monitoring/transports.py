"""Sends one message by e-mail, to a webhook, or to a command. All functions block, and raise WormError.

Everybody who may see the status reads their errors. So errors never have a URL's path or a command's output.
"""

import base64
import http.client
import os
import shlex
import signal
import smtplib
import socket
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterable
from contextlib import closing, suppress
from email.message import EmailMessage
from email.utils import formatdate, make_msgid
from functools import lru_cache
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from wormfs.core.errors import WormError
from wormfs.node.monitoring.messages import json_of, status_of, text_of, title_of
from wormfs.rpc.v1.monitoring_pb2 import DeliverRequest
from wormfs.security.outside_servers import context_trusting
from wormfs.settings.alerts import EmailConfig
from wormfs.settings.node import ENVIRONMENT_PREFIX, host_of

_VARIABLE_MAX = 30_000  # characters; the kernel refuses a variable of more than 128 KiB
_ANSWER_MAX_BYTES = 1 << 16  # after a longer answer the next request gets a new connection


def _reason(error: object) -> str:
    return " ".join(str(getattr(error, "strerror", None) or error).split())[:200]


def send_email(config: EmailConfig, to: str, message: DeliverRequest, timeout_s: float) -> None:
    """Hand an e-mail to the mail server."""
    own = socket.gethostname()
    mail = EmailMessage()
    mail["From"], mail["To"], mail["Subject"] = config.sender or f"wormfs@{own}", to, title_of(message)
    mail["Date"], mail["Message-ID"] = formatdate(), make_msgid(domain=own)
    mail["Auto-Submitted"] = "auto-generated"
    mail.set_content(text_of(message), cte="quoted-printable")
    host, port, security = (
        host_of(config.server),
        int(config.server.rpartition(":")[2]),
        config.chosen_security,
    )
    try:
        tls = None if security == "plain" else context_trusting(config.ca_file)
        with closing(
            smtplib.SMTP_SSL(host, port, timeout=timeout_s, context=tls)
            if security == "tls"
            else smtplib.SMTP(host, port, timeout=timeout_s)
        ) as server:
            if security == "starttls":
                server.starttls(context=tls)
            if config.user:
                server.login(config.user, config.read_password())
            server.send_message(mail)
            with suppress(OSError):  # the server has taken the message
                server.quit()
    except smtplib.SMTPAuthenticationError:
        raise WormError(
            f"{config.server} refuses the login: check alerts.email.user and its password"
        ) from None
    except UnicodeError:
        raise WormError("alerts.email: server, user and password must be ASCII") from None
    except OSError as error:
        raise WormError(f"mail server {config.server}: {_reason(error)}") from None


class _NoRedirects(urllib.request.HTTPRedirectHandler):
    """urllib would follow a redirect with a GET, and report success for a message that nobody got."""

    def redirect_request(self, *_: object, **__: object) -> None:
        return None


class _OneConnection(urllib.request.HTTPHandler, urllib.request.HTTPSHandler):
    """urllib would connect for each request. Through a proxy it still does."""

    _connection: http.client.HTTPConnection | None = None
    _answer: http.client.HTTPResponse | None = None

    def do_open(self, http_class: Any, req: urllib.request.Request, **options: Any) -> Any:
        if self._answer is not None and not self._answer.will_close:
            self._answer.read(_ANSWER_MAX_BYTES)
        if self._answer is not None and (self._answer.will_close or not self._answer.isclosed()):
            self.close()
        if req.host != urlsplit(req.full_url).netloc:
            self._answer = super().do_open(http_class, req, **options)
            self._answer.close()
            return self._answer
        if self._connection is None:
            self._connection = http_class(req.host, timeout=req.timeout, **options)
        headers = {name.title(): value for name, value in req.header_items()}
        self._connection.request(req.get_method(), req.selector, req.data, headers)
        self._answer = self._connection.getresponse()
        return self._answer

    def close(self) -> None:
        for each in (self._answer, self._connection):
            if each is not None:
                each.close()
        self._connection = self._answer = None


def post(url: str, message: DeliverRequest, timeout_s: float) -> None:
    """POST the message as JSON."""
    post_json(url, [json_of(message)], timeout_s)


@lru_cache(maxsize=64)
def _tls(ca_file: Path | None, _generation: int) -> ssl.SSLContext:
    """Loading the system's CAs takes longer than a request."""
    return context_trusting(ca_file)


def post_json(
    url: str,
    bodies: Iterable[bytes],
    timeout_s: float,
    *,
    authorization: str = "",
    ca_file: Path | None = None,
) -> int:
    """POST the bodies in order, until one fails. Returns how many were taken; raises only for the first one.

    A user and a password in the URL become basic authentication. `ca_file` replaces the system's CAs.
    """
    try:
        # Without a file of its own, the system's CAs are read again each minute.
        tls = _tls(ca_file, ca_file.stat().st_mtime_ns if ca_file else int(time.monotonic() / 60))
    except OSError as error:
        raise WormError(f"ca_file {ca_file} cannot be used: {_reason(error)}") from None
    parts = urlsplit(url)
    login, _, host = parts.netloc.rpartition("@")
    headers = {"Content-Type": "application/json", "User-Agent": "WormFS"}
    if login:
        headers["Authorization"] = "Basic " + base64.b64encode(unquote(login).encode()).decode()
    if authorization:
        headers["Authorization"] = authorization
    url, count = parts._replace(netloc=host).geturl(), 0
    with closing(_OneConnection(context=tls)) as handler:
        opener = urllib.request.build_opener(_NoRedirects, handler)
        try:
            for body in bodies:
                _open(opener, urllib.request.Request(url, body, headers), host, timeout_s)
                count += 1
        except WormError:
            if not count:  # else the receiver may only have closed the connection
                raise
    return count


def _open(
    opener: urllib.request.OpenerDirector, request: urllib.request.Request, host: str, timeout_s: float
) -> None:
    try:
        opener.open(request, timeout=timeout_s)
    except urllib.error.HTTPError as error:
        error.close()
        raise WormError(f"{host} answers with HTTP status {error.code}") from None
    except urllib.error.URLError as error:
        raise WormError(f"{host}: {_reason(error.reason)}") from None
    except OSError as error:
        raise WormError(f"{host}: {_reason(error)}") from None
    except http.client.HTTPException, UnicodeError:
        raise WormError(f"{host} gives no HTTP answer: check the URL") from None


def run_command(command: str, message: DeliverRequest, timeout_s: float) -> None:
    """Run a command, without a shell. It gets JSON on its standard input, and the text in variables."""
    words = shlex.split(command)
    own = (ENVIRONMENT_PREFIX, "NOTIFY_SOCKET")
    variables = {name: value for name, value in os.environ.items() if not name.startswith(own)} | {
        "WORMFS_ALERT_STATUS": status_of(message.alerts[0]),
        "WORMFS_ALERT_TITLE": title_of(message),
        "WORMFS_ALERT_TEXT": text_of(message)[:_VARIABLE_MAX],
    }
    try:
        with subprocess.Popen(
            words, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, env=variables, start_new_session=True
        ) as process:
            try:
                process.communicate(json_of(message), timeout_s)
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
                raise WormError(f"{words[0]} did not end within {timeout_s:g} s, and was killed") from None
    except OSError as error:
        raise WormError(f"{words[0]} cannot be run: {_reason(error)}") from None
    if process.returncode:
        raise WormError(f"{words[0]} ended with code {process.returncode}; the node's log has its errors")
