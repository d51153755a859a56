"""Explains to administrators why TLS between an etcd member and us fails.

gRPC reports most of these failures only as "Socket closed". So when no member has answered, we try a
handshake of our own, then a request: with TLS 1.3 a member refuses our certificate only after the handshake.
"""

import socket
import ssl

import trio

from wormfs.etcd.tls import TlsFiles
from wormfs.etcd.types import EtcdOptions

_WAIT_S = 1.0
_REQUEST = b"GET /version HTTP/1.0\r\n\r\n"


async def tls_problem(options: EtcdOptions) -> str:
    """Why TLS fails at the first endpoint where it does; one line, empty when unknown. Ends in 2 s."""
    found: dict[str, str] = {}

    async def look(endpoint: str) -> None:
        found[endpoint] = await trio.to_thread.run_sync(
            _problem_of, endpoint, options, abandon_on_cancel=True
        )

    with trio.move_on_after(2 * _WAIT_S):
        async with trio.open_nursery() as nursery:
            for endpoint in options.endpoints:
                nursery.start_soon(look, endpoint)
    return next(
        (f"etcd at {each}: {found[each]}" for each in options.endpoints if found.get(each)),
        "",
    )


def _problem_of(endpoint: str, options: EtcdOptions) -> str:
    host, _, port = endpoint.rpartition(":")
    host = host.strip("[]")
    try:
        with socket.create_connection((host, int(port)), timeout=_WAIT_S) as plain:
            if options.tls is None:
                return _without_tls(plain)
            return _with_tls(plain, host, options.tls)
    except OSError:  # no answer at all: not a problem of TLS
        return ""


def _without_tls(plain: socket.socket) -> str:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE  # we only test for TLS; nothing is sent
    try:
        context.wrap_socket(plain).close()
    except ssl.SSLError as error:
        if "ALERT" not in (error.reason or ""):
            return ""
    return "it speaks TLS, and no ca_file is given: name it, and cert_file and key_file if it asks for them"


def _with_tls(plain: socket.socket, host: str, tls: TlsFiles) -> str:
    try:
        secure = tls.context().wrap_socket(plain, server_hostname=tls.server_name or host)
    except ssl.SSLCertVerificationError as error:
        return _unverified(error, tls)
    except (ssl.SSLError, ConnectionResetError) as error:
        if isinstance(error, ssl.SSLError) and "ALERT" in (error.reason or ""):
            return _refused(error, tls)
        return "it does not speak TLS, and ca_file is given: have it do so, or take ca_file out"
    with secure:
        try:
            secure.sendall(_REQUEST)
            secure.recv(1)
        except ssl.SSLError as error:
            return _refused(error, tls)
    return ""


def _unverified(error: ssl.SSLCertVerificationError, tls: TlsFiles) -> str:
    why = error.verify_message.rstrip(".")
    return (
        f"its certificate is not accepted ({why}): it must be in date, signed by the CA in ca_file "
        f"{tls.ca_file}, and name the endpoint's address"
    )


def _refused(error: ssl.SSLError, tls: TlsFiles) -> str:
    if tls.cert_file is None:
        return "it asks for a certificate: give cert_file and key_file, signed by a CA that it trusts"
    why = (error.reason or "").lower().replace("_", " ")
    return (
        f"it does not take the certificate in cert_file {tls.cert_file} ({why}): that must be in date, "
        "signed by a CA that it trusts, and be one for clients"
    )
