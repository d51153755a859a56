"""Who calls the gRPC server: its certificate, socket or port says that, and an API key."""

import urllib.parse
from dataclasses import replace

import grpc

from wormfs.core.auth.access import Link, Principal, resolve, with_key
from wormfs.core.errors import RefusedError
from wormfs.rpc import local_users
from wormfs.rpc.admission import Admission
from wormfs.rpc.grpc_tls import certified_s, identity_of
from wormfs.system.clocks import wall_time_ns


class GrpcCallers:
    """Finds out who they are, and what they may do."""

    def __init__(self, admission: Admission) -> None:
        self.port = 0  # that clients call; set before the first call
        self._admission = admission

    def principal_of(self, context: grpc.ServicerContext) -> Principal:
        """Who calls, with the rights of now. Raises RefusedError for an API key that is not good."""
        connection = self.connection_of(context)
        text = _api_key_of(context)
        if not text:
            return connection
        if connection.link is Link.PLAIN:
            raise RefusedError(
                "an API key is taken over TLS or a unix socket only: others could have read it"
            )
        return with_key(connection, text, self._admission.table, wall_time_ns())

    def connection_of(self, context: grpc.ServicerContext) -> Principal:
        """Who calls, as far as the connection proves it."""
        peer = urllib.parse.unquote(context.peer())  # ipv4:127.0.0.1:50000 or ipv6:[::1]:50000
        identity = identity_of(context)
        if peer.startswith("unix"):
            unauthenticated = Principal("a local program that goes around the node's socket", link=Link.TLS)
            found = self._admission.local_callers.find(peer) or unauthenticated
            if identity:
                found = replace(found, identity=identity, user=None, issued_s=certified_s(context))
        elif identity:
            found = Principal(peer, identity, link=Link.TLS, issued_s=certified_s(context))
        else:
            host, _, port = peer.partition(":")[2].rpartition(":")
            user = local_users.if_ordinary(local_users.at_tcp_port(host.strip("[]"), int(port), self.port))
            found = Principal(peer, user=user, link=Link.PLAIN)
        return resolve(found, self._admission.table)


def _api_key_of(context: grpc.ServicerContext) -> str:
    """The API key that a call shows; empty: none. Raises RefusedError for another kind of authorization."""
    for name, value in context.invocation_metadata():
        if name == "authorization":
            kind, _, text = str(value).partition(" ")
            if kind.lower() != "bearer" or not text:
                raise RefusedError("the header `authorization` must be `Bearer KEY`, with an API key")
            return text.strip()
    return ""
