"""The bytes of files: for people who are logged in, and for anybody with a sharing link."""

import os
import stat
from pathlib import PurePosixPath
from typing import Annotated

from fastapi import APIRouter, Header, Query, Request, Response
from pydantic import BaseModel, Field
from starlette.exceptions import HTTPException

from wormfs.client.filesystem import Handle
from wormfs.core import errors
from wormfs.core.auth.access import Permission
from wormfs.core.escaping import name_text
from wormfs.fs.spools import fetch, new_spool, step_bytes
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import accounts_pb2, people_pb2
from wormfs.rpc.v1.types_pb2 import Attributes
from wormfs.system.clocks import wall_time_ns
from wormfs.web.api.callers import OPEN, Caller, Parts, address_of
from wormfs.web.api.files import PathField, PathQuery
from wormfs.web.files.links import ENDED, LinkToken
from wormfs.web.files.places import VisitorPath
from wormfs.web.http.entity_tags import entity_tag
from wormfs.web.http.ranges import wanted_range
from wormfs.web.http.streaming import BYTES, Writer, WrittenResponse, disposition
from wormfs.web.models import Input, Int64
from wormfs.web.typed_values import AS_SECONDS, NUMBER_OR_TEXT
from wormfs.web.visitors import OwnNode, Person, Visitor

router = APIRouter(tags=["files"])
_PICTURES = {f".{kind}": f"image/{kind}" for kind in ("avif", "bmp", "gif", "jpeg", "png", "webp")} | {
    ".jpg": "image/jpeg"
}
"""Only these files get their own media type. HTML and SVG could run scripts with the rights of a visitor."""
_LINK_MAX_S = 366 * 86400
_GONE = (
    errors.InvalidError,
    errors.NotFoundError,
    errors.NotDirectoryError,
    errors.NotPermittedError,
    errors.AccessDeniedError,
)
RangeHeader = Annotated[str, Header(alias="Range", description="one range", examples=["bytes=1024-"])]


class NewLink(Input):
    """A file to share."""

    path: PathField
    valid_s: Annotated[int, Field(ge=1, le=_LINK_MAX_S), AS_SECONDS, NUMBER_OR_TEXT] = Field(
        7 * 86400,
        description="the link ends after so many seconds, or after a duration such as `2w`; 366 days at most",
    )


class SharingLink(BaseModel):
    """Whoever has the link may download the file."""

    url: str = Field(examples=["https://10.0.0.1:7443/api/v1/links/gAAAAABp"])
    until_ns: Int64 = Field(description="the link's end: nanoseconds since 1970 UTC")


@router.head("/files/content", include_in_schema=False)
@router.get("/files/content", response_class=Response, responses={200: BYTES, 206: BYTES})
async def download(
    request: Request,
    caller: Caller,
    services: Parts,
    path: PathQuery,
    inline: Annotated[bool, Query(description="let the browser show a picture")] = False,
    _: RangeHeader = "",
) -> Response:
    """The content of a file. To resume, send `Range`, and the first answer's `ETag` as `If-Range`."""
    person = await caller.admit(Permission.READ, "read a file")

    async def write(writer: Writer) -> None:
        async with services.places.at(person, path) as place:
            await _send(request, writer, caller, place, await place.attributes(), inline=inline)

    return WrittenResponse(write)


@router.post("/links", status_code=201)
async def create_link(body: NewLink, request: Request, caller: Caller, services: Parts) -> SharingLink:
    """Make a sharing link. It needs the file at its path, and ends for good when its maker loses a share."""
    person = await caller.admit(Permission.READ, "make a sharing link")
    async with services.places.at(person, body.path) as place:
        found = await place.attributes(follow=False)
        if stat.S_ISLNK(found.mode):  # its owner would choose what the maker publishes
            raise errors.InvalidError("this is a symbolic link: share the file that it leads to")
        inode = found.inode
        await place.content.release(
            await place.files.backend.open(inode, os.O_RDONLY)
        )  # may the maker read it?
    await caller.admit(what=f"make a sharing link path={body.path} valid_s={body.valid_s}", audited=True)
    link = LinkToken(
        person.name,
        await _mark(services.node, person),
        body.path,
        inode,
        person.issued_s,
        wall_time_ns() + body.valid_s * 10**9,
    )
    url = request.url_for("download_by_link", token=services.links.token_of(link))
    return SharingLink(url=str(url), until_ns=link.until_ns)


@router.head("/links/{token}", include_in_schema=False)
@router.get("/links/{token}", response_class=Response, responses={200: BYTES, 206: BYTES}, openapi_extra=OPEN)
async def download_by_link(token: str, request: Request, services: Parts, _: RangeHeader = "") -> Response:
    """The content of a shared file, without a login."""
    link = services.links.read(token, wall_time_ns())
    proof = people_pb2.Visitor(
        address=address_of(request), link_maker=link.maker, link_issued_s=link.issued_s
    )
    visitor = Visitor(services.node, proof)

    async def write(writer: Writer) -> None:
        try:
            person = await visitor.admit(Permission.READ, "read a file by a sharing link")
            same_maker = await _mark(services.node, person) == link.mark
            request.state.client.owner = f"links of {person.account}"
            async with services.places.at(person, link.path) as place:
                found = await place.attributes()
                if same_maker and found.inode == link.inode:
                    return await _send(request, writer, visitor, place, found, inline=False)
        except _GONE:  # unauthenticated clients learn no path and no name
            pass
        raise errors.NotFoundError(ENDED)

    return WrittenResponse(write)


async def _mark(node: OwnNode, person: Person) -> str:
    known = await node.call(m.ACCOUNTS_LIST_ACCOUNTS, accounts_pb2.ListAccountsRequest())
    for account, mark in zip(known.accounts, known.marks, strict=False):
        if account.name == person.account:
            return mark
    raise errors.UnavailableError("the master does not know sharing links yet: upgrade all nodes")


async def _send(
    request: Request, writer: Writer, visitor: Visitor, place: VisitorPath, found: Attributes, *, inline: bool
) -> None:
    async with place.opened(found.inode, os.O_RDONLY) as handle:
        left = _prepare(request, writer, name_text(place.names[-1]), found, inline=inline)
        if request.method != "HEAD":
            await send_range(writer, visitor, place, handle, found, left)


async def send_range(
    writer: Writer, visitor: Visitor, place: VisitorPath, handle: Handle, found: Attributes, left: range
) -> None:
    """Send bytes of an open file. Raises BusyError if it no longer has the attributes `found`."""
    size_bytes = step_bytes(found.stripe_size_bytes)
    while left:
        step = left[: size_bytes - left.start % size_bytes]
        left = left[len(step) :]
        with new_spool() as spool:
            await fetch(spool, place.content, handle, step, found)
            for piece in spool.pieces():
                await writer.write(piece)
        if left:
            await visitor.check_still(place.person)


def _prepare(request: Request, writer: Writer, name: str, found: Attributes, *, inline: bool) -> range:
    """Set status and headers. Returns the bytes to send. Raises HTTPException."""
    tag = entity_tag(found)
    if request.headers.get("if-match", "*") != "*" and tag not in request.headers["if-match"]:
        raise HTTPException(412, "the file has changed: start the download again")
    unchanged = request.headers.get("if-range", tag) == tag
    part = wanted_range(request.headers.get("range", "") if unchanged else "", found.size_bytes)
    picture = _PICTURES.get(PurePosixPath(name).suffix.lower()) if inline else None
    wanted = part or range(found.size_bytes)
    writer.headers = headers = {
        "Content-Type": picture or "application/octet-stream",
        "Content-Length": str(len(wanted)),
        "Content-Disposition": "inline" if picture else disposition(name),
        "Accept-Ranges": "bytes",
        "ETag": tag,
    }
    if part:
        writer.status = 206
        headers["Content-Range"] = f"bytes {part[0]}-{part[-1]}/{found.size_bytes}"
    return wanted
