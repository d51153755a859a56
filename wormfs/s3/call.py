"""One S3 request: who sends it, its body, and its response."""

from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from copy import copy
from urllib.parse import quote
from xml.etree.ElementTree import Element

import trio

from wormfs.client.filesystem import FileSystem
from wormfs.core.errors import S3Error, WormError
from wormfs.core.objects.documents import parse_xml
from wormfs.core.objects.records import ANY_VERSION_ID
from wormfs.core.objects.schemas import checked_xml
from wormfs.core.shares.share_access import ALL_SHARES
from wormfs.daemon.visitors import Visitor
from wormfs.fs.sessions import SessionKey
from wormfs.rpc.link_meter import LinkMeter
from wormfs.s3.callers import Caller
from wormfs.s3.http.exchange import Exchange
from wormfs.s3.payload import Payload
from wormfs.s3.replies import DECLARATION
from wormfs.s3.services import S3Services
from wormfs.s3.signatures import Signature
from wormfs.s3.target import RequestTarget

CONFIGURATION_MAX_BYTES = 64 << 10
LIST_MAX_BYTES = 4 << 20
"""Of the XML that names 10,000 parts, or 1,000 keys."""
KEEP_ALIVE_S = 20.0
AT_ONCE = 16
"""A request about many objects works on so many at a time."""


def denied(reason: str = "this key has no such right in this bucket") -> S3Error:
    """The error for a request that is not allowed."""
    return S3Error.of("AccessDenied", reason)


def checked_version(text: str | None) -> str:
    """A version id that a client gives; empty for None. Raises S3Error."""
    if text is not None and not ANY_VERSION_ID.fullmatch(text):
        raise S3Error.of("InvalidArgument", "this is no version id: ListObjectVersions shows them")
    return text or ""


async def run_all(steps: Iterable[Callable[[], Awaitable[None]]]) -> None:
    """Run them concurrently, each to its end. Raises the first WormError."""
    errors: list[WormError] = []

    async def run(step: Callable[[], Awaitable[None]]) -> None:
        try:
            await step()
        except WormError as error:
            errors.append(error)

    async with trio.open_nursery() as nursery:
        for step in steps:
            nursery.start_soon(run, step)
    if errors:
        raise errors[0]


class Call:
    """What handlers get."""

    def __init__(self, services: S3Services, exchange: Exchange, cleanup: ExitStack) -> None:
        self.links: list[LinkMeter] = []  # of the sessions that it has used
        self.services, self.exchange, self._cleanup = services, exchange, cleanup
        self.headers, self.reply_headers = exchange.headers, exchange.reply_headers
        self.operation = "Unknown"
        self.target = RequestTarget()
        self.caller: Caller | None = None
        self._signature: Signature | None = None
        self.is_kept_alive = False
        self.source_names: tuple[str, ...] = ()
        """Of a copy: those that its source's bucket has had."""

    @property
    def query(self) -> dict[str, str]:
        """The parameters."""
        return self.target.query

    @property
    def version_id(self) -> str:
        """Empty: the latest version."""
        return checked_version(self.query.get("versionId"))

    @property
    def upload_id(self) -> str:
        """Never empty: the master would take the request for one about the object."""
        if not self.query["uploadId"]:
            raise S3Error.of("NoSuchUpload", "uploadId is empty")
        return self.query["uploadId"]

    @property
    def location(self) -> str:
        """The object's URL."""
        exchange, target = self.exchange, self.target
        path = quote(target.key if target.is_host_style else f"{target.bucket}/{target.key}")
        return (
            f"{'https' if exchange.sender.is_secure else 'http'}://{exchange.headers.get('host', '')}/{path}"
        )

    @property
    def account(self) -> str:
        """Empty for an anonymous request."""
        return self.exchange.account

    @contextmanager
    def about(self, key: str, headers: dict[str, str]) -> Iterator[Call]:
        """A request of the same caller about another key of the bucket. It has no body and no response."""
        other = copy(self)
        other.target, other.headers, other.reply_headers = self.target._replace(key=key), headers, {}
        with ExitStack() as other._cleanup:
            yield other

    async def authenticate(self, signature: Signature | None, *, fresh: bool = False) -> None:
        """Check the signature, if there is one. Raises UnknownCallerError, S3Error."""
        if signature is not None:
            caller = await self.services.callers.signer(signature, self.exchange.sender.address, fresh=fresh)
            self.caller, self._signature, self.exchange.account = caller, signature, caller.person.account

    async def refresh_rights(self) -> None:
        """Ask the master for the caller's rights."""
        await self.authenticate(self._signature, fresh=True)

    def visitor(self) -> Visitor:
        """For admin operations."""
        if self.caller is None:
            raise denied("this needs a key")
        return self.caller.visitor(self.exchange.sender.address)

    async def client(self, *, as_guest: bool) -> FileSystem:
        """The caller's session, until the request ends. That of a guest has the node's rights."""
        label = self.services.label
        if as_guest or self.caller is None:
            key = SessionKey(f"{label} for {self.account or 'anonymous'}, by policy or ACL")
        else:
            person = self.caller.person
            key = SessionKey(label, person.rights.identity, ALL_SHARES, person.issued_s)
        client = self._cleanup.enter_context((await self.services.sessions.get(key)).used())
        self.links.append(client.peers.meter)
        return client

    def payload(self, limit_bytes: int, algorithm: str = "") -> Payload:
        """The body."""
        signed = (self._signature, self.caller.secret) if self._signature and self.caller else None
        return Payload(
            self.exchange, self.exchange.length_bytes, self.headers, limit_bytes, signed, algorithm
        )

    async def body(self, limit_bytes: int = CONFIGURATION_MAX_BYTES) -> bytes:
        """A short body, checked."""
        return await self.payload(limit_bytes).read_all()

    async def xml(self, *roots: str, limit_bytes: int = CONFIGURATION_MAX_BYTES) -> Element:
        """The body, as a document with one of these roots."""
        return parse_xml(await self.body(limit_bytes), *roots)

    async def configuration(self, *roots: str) -> Element:
        """As `xml`, for a document of core/objects/schemas.py."""
        return checked_xml(await self.body(), *roots)

    async def respond(self, body: bytes = b"", status: int = 200) -> None:
        """Send the whole response. A body is XML, unless `reply_headers` say otherwise."""
        if self.is_kept_alive:
            return await self.exchange.connection.send(body.removeprefix(DECLARATION))
        if body:
            self.reply_headers.setdefault("Content-Type", "application/xml")
        await self.exchange.respond(status, body)

    async def respond_slowly(self, work: Callable[[], Awaitable[bytes]]) -> None:
        """For copies, which may outlast a client's timeout.

        As AWS does, this then sends status 200 and spaces. SDKs look for an error in the body that follows.
        """
        done = trio.Event()

        async def keep_alive() -> None:
            while True:
                with trio.move_on_after(KEEP_ALIVE_S):
                    return await done.wait()
                if not self.is_kept_alive:
                    self.is_kept_alive, self.reply_headers["Content-Type"] = True, "application/xml"
                    await self.exchange.respond(200, DECLARATION, -1)
                await self.exchange.connection.send(b" ")

        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(keep_alive)
                body = await work()
                done.set()
        except ExceptionGroup as group:
            raise group.exceptions[0] from None
        await self.respond(body)
