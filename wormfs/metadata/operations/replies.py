"""Replies that several operations share."""

from typing import TYPE_CHECKING

from wormfs.core.limits import FILE_MAP_PAGE_DEFAULT, FILE_SIZE_MAX_BYTES
from wormfs.core.model.patches import overlay_indexes
from wormfs.core.model.records import Inode
from wormfs.core.state import Decision
from wormfs.metadata.state.convert import (
    attributes_message,
    fill_attributes,
    inline_messages,
    patch_messages,
    stripe_message,
)
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1 import metadata_pb2 as md

if TYPE_CHECKING:
    from wormfs.metadata.state.sqlite_state import SqliteState

MAP_PAGE_MAX = 4096


def attr_reply(row: Inode, sequence: int) -> fs.AttrReply:
    """An inode's attributes, as they are after entry `sequence`."""
    reply = fs.AttrReply()
    reply.sequence = sequence
    fill_attributes(reply.attributes, row)
    return reply


def map_reply(state: SqliteState, row: Inode, first: int = 0, count: int = 0) -> md.FileMapReply:
    """A page of a file's map: its stripes, and every patch, overlay and inline range within."""
    count = min(count or FILE_MAP_PAGE_DEFAULT, MAP_PAGE_MAX)
    reply = md.FileMapReply(
        attributes=attributes_message(row), first_index=first, count=count, sequence=state.head.applied
    )
    size = row.stripe_size_bytes
    if row.allocated_bytes and first * size < FILE_SIZE_MAX_BYTES:
        reply.stripes.extend(
            map(stripe_message, state.content.stripes_from(row.inode, first, -1, first + count))
        )
        if patches := state.content.patches(row.inode, first, first + count):
            reply.patches.extend(patch_messages(patches.items()))
            low, high = overlay_indexes(first, first + count)
            reply.stripes.extend(map(stripe_message, state.content.stripes_from(row.inode, low, -1, high)))
        reply.extents.extend(
            inline_messages(state.content.inline_ranges(row.inode, first * size, (first + count) * size))
        )
    return reply


def changed_attributes(_: SqliteState, decision: Decision, sequence: int) -> fs.AttrReply:
    """The attributes of the inode that a command changed."""
    if decision.inode is None:
        return fs.AttrReply()
    return attr_reply(decision.inode, sequence)


def opened_file(state: SqliteState, decision: Decision, sequence: int) -> md.FileMapReply:
    """The map of a file that a command made, emptied or found."""
    row = decision.inode
    if row is None:
        return md.FileMapReply()
    if not decision.events:
        return map_reply(state, row)
    # A new or emptied file: no stripes, no inline ranges.
    reply = md.FileMapReply()
    reply.count, reply.sequence, reply.created = FILE_MAP_PAGE_DEFAULT, sequence, decision.created
    fill_attributes(reply.attributes, row)
    return reply
