"""The FileSystem service for all callers. Each identity and each ordinary local user has a gateway.

So the metadata log says who changed what: the session of an identity speaks for it, and that of a user has
the user in its label (metadata/history reads it). Also, the master checks what an identity bound to shares
asks for, and such a caller sees its share as the root. All others share one gateway.
"""

from collections.abc import Callable
from typing import Any

import trio

from wormfs.audit.records import who_is
from wormfs.client.options import ClientOptions
from wormfs.core.auth.access import Principal
from wormfs.core.errors import UnavailableError
from wormfs.fs.sessions import SessionKey, SessionPool
from wormfs.node.gateway import IDLE_S, Gateway
from wormfs.rpc.registry import Registry, RequestContext

# This process may be the master. Entries that only this client keeps would be lost with it.
_OPTIONS = ClientOptions(early_answers=False, overlays=False)  # only mounts can close the way back to 0.3.0


class Gateways:
    """`run` must be running; `addresses` says where the cluster is."""

    def __init__(self, addresses: Callable[[], list[str]], label: str) -> None:
        self._pool = SessionPool(addresses, _OPTIONS, IDLE_S)
        self._label = label
        self._whole = Gateway(self._pool, SessionKey(label))
        self._handlers = self._handlers_of(self._whole)
        self._bound: dict[object, tuple[Gateway, Registry]] = {}  # by identity and its shares
        self._nursery: trio.Nursery | None = None

    @staticmethod
    def _handlers_of(gateway: Gateway) -> Registry:
        handlers = Registry()
        gateway.register(handlers)
        return handlers

    def register(self, registry: Registry) -> None:
        """Add the handlers."""
        for number, entry in self._handlers.by_number.items():
            registry.add(entry.method, self._handler(number), permission=entry.permission)

    def _handler(self, number: int) -> Callable[..., Any]:
        whole = self._handlers.by_number[number].handler

        def handle(context: RequestContext, *request: Any) -> Any:
            principal = context.principal
            if not principal.identity and principal.user is None and principal.grants is None:
                return whole(context, *request)
            return self._for(context.principal).by_number[number].handler(context, *request)

        return handle

    def _for(self, principal: Principal) -> Registry:
        """The handlers for an identity or a user. With other shares it gets another session, and root."""
        name, grants = who_is(principal), principal.grants
        key = name, None if grants is None else frozenset(grants.values())
        found = self._bound.get(key)
        if found is None:
            if self._nursery is None:
                raise UnavailableError("this node begins or ends; try again")
            gateway = Gateway(
                self._pool, SessionKey(f"{self._label} for {name}", principal.short, rights=key)
            )
            found = self._bound[key] = gateway, self._handlers_of(gateway)
            self._nursery.start_soon(gateway.run)
        return found[1]

    async def run(self) -> None:
        """Keep the sessions of all gateways, until cancelled."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            nursery.start_soon(self._pool.run)
            try:
                await self._whole.run()
            finally:
                self._nursery = None
                self._bound.clear()

    async def finish(self, patience_s: float) -> None:
        """Refuse new writes, and commit what was written through the handles, within `patience_s`."""
        async with trio.open_nursery() as nursery:
            for gateway in [self._whole, *[gateway for gateway, _ in self._bound.values()]]:
                nursery.start_soon(gateway.finish, patience_s)
