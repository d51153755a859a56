"""What the session with the master needs of the file system above it (client/leases/open_files.py)."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Protocol

from google.protobuf.message import Message

from wormfs.rpc.stream_client import CallReply
from wormfs.rpc.v1 import filesystem_pb2, metadata_pb2


class SessionOwner(Protocol):
    """What the session asks of the file system above it, and which events it reports there."""

    def on_recall(self, recall: metadata_pb2.Recall) -> None:
        """A lease is recalled: stop trusting what it covered, at once. Called before later replies."""

    async def finish_recall(self, recall: metadata_pb2.Recall) -> Sequence[int]:
        """Save and drop what the lease covered. The session then answers, with these inodes as `kept`."""

    def finish_at_once(self, recall: metadata_pb2.Recall) -> bool:
        """As `finish_recall` and `recall_ended`, for names and attributes only. False: call these."""

    def recall_ended(self, recall: metadata_pb2.Recall) -> None:
        """The master knows that the recall is done (or the session is lost)."""

    @property
    def has_kernel(self) -> bool:
        """Whether a kernel uses this session, and may cache inodes."""

    @property
    def gives_way(self) -> bool:
        """Whether it can give up the read leases of whole directories."""

    async def tell_used(self, question: metadata_pb2.AskUsed) -> None:
        """Report to the master which inodes the kernel still uses. Never fails."""

    def release_reservations(self) -> metadata_pb2.Unsaved:
        """End all reservations; returns the files that have dirty data."""

    def on_asked_dirty(self, question: metadata_pb2.AskUnsaved) -> None:
        """The master wants to know which files have dirty data."""

    def on_quotas_known(self, *, has_quotas: bool) -> None:
        """The session was opened or resumed, in a cluster with or without quotas."""

    def check_heard(self) -> None:
        """Raise CallerGoneError if the program that the current task works for was killed."""

    def idle_until(self) -> int | None:
        """As KernelCache."""

    def open_inodes(self) -> list[int]:
        """Inodes held open, one entry for each open."""

    def write_leases(self) -> list[int]:
        """Inodes whose write lease is held, or is needed again to flush bytes."""

    def held_locks(self) -> list[metadata_pb2.HeldLocks]:
        """All locks that programs of this mount hold, and all lock rights."""

    def on_locks_lost(self, inodes: Iterable[int]) -> None:
        """Other mounts may have held locks of these inodes. Called before any request is sent again."""

    async def before_commit(
        self, request: metadata_pb2.CommitWriteRequest
    ) -> CallReply[filesystem_pb2.AttrReply] | None:
        """Return None if a commit may be sent, or its reply if the master has done it already.

        Raises StaleError if it must not be sent, because another mount may have changed the file.
        """

    async def before_change(self) -> None:
        """Another command than a commit is about to be sent. It may change attributes of any file."""

    def query_begins(self, request: Message) -> None:
        """A query is about to be sent. `query_ended` follows in any case."""

    def query_ended(self, request: Message) -> None:
        """The query was answered, or has failed."""

    def command_begins(self, request: Message) -> Any:
        """A command is about to be sent. The result is for `command_ended`."""

    def command_ended(
        self, pending: Any, request: Message, reply: CallReply[Any] | None, *, refused: bool
    ) -> None:
        """The command has ended. Without a reply it may have been done, unless the master `refused` it."""

    def on_confirmed(self, inodes: Iterable[int], sequence: int) -> None:
        """The master has logged a delegated command that changed these inodes, under this sequence number."""

    def on_expired_writes(self, changes: Mapping[int, int]) -> None:
        """After a takeover: the `change` that each file had when the session's write lease expired."""

    def on_credit_ended(self) -> None:
        """The master wants no further delegated commands."""

    def on_expiry(self) -> None:
        """The leases ended: serve nothing from caches any more."""

    def on_replaced(self) -> None:
        """The session is new, and the metadata may come from a backup: old `change` numbers mean nothing."""

    def on_lost(self, inodes: frozenset[int] | None, *, in_log: bool = True) -> None:
        """Changes of these inodes (None: of unknown ones) were answered speculatively, and are lost.

        Caches may still show these changes, and the next syncs must report the loss.
        `in_log`: log entries are lost, so the change numbers of all files may be used again.
        """

    def on_resumed(self, write_leases: frozenset[int]) -> None:
        """The session was resumed, perhaps by another master: it has no leases but these write leases."""
