"""The record of an operation: all that master, client, gateway and simulator must know of it."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from google.protobuf.message import Message

from wormfs.core.auth.access import Permission
from wormfs.core.model.snapshot_inodes import check_real
from wormfs.core.state import At, Decision
from wormfs.rpc.methods import Method, Reply, Request

if TYPE_CHECKING:  # mounts read these records, and have no SQLite state
    from wormfs.metadata.state.sqlite_state import SqliteState


@dataclass(frozen=True, slots=True, eq=False)
class Operation[Request: Message, Reply: Message]:
    """One operation of the Metadata service.

    With `answer` it is a query, with `decide` a command. One that has neither changes or asks for sessions,
    leases, locks or disks: the master has a handler of its own for it.
    """

    method: Method[Request, Reply]
    """Its name, and the types of request and reply."""
    permission: Permission
    """What every caller needs, besides Permission.MOUNT."""
    inodes: tuple[str, ...]
    """The fields of the request with numbers of inodes, such as `inode` or `locks.inode`. If an identity may
    use only some shares, all these inodes, and those of `reaches`, must be in its shares."""
    reported: tuple[str, ...] = ()
    """Fields with numbers of inodes that the session says it has, or had. They are not checked as `inodes`
    are: a file that an identity may use no more must not hold up the report about its other files. Instead
    the handler takes nothing that would give the session something new."""
    writes: Callable[[Request], bool] | None = None
    """True for requests whose callers need Permission.WRITE although others need only `permission`."""
    has_delegated_commands: bool = False
    """`inodes` lists nothing: each delegated command is checked by the record of its change."""
    only_reads: tuple[str, ...] = ()
    """Those of `inodes` that a command does not change: a share that can only be read is enough for them."""
    by_keys: bool = False
    """The request names files by S3 keys below the share's directory `bucket`, which they cannot leave."""

    # What it does to the metadata

    answer: Callable[[SqliteState, Request], Reply] | None = None
    """Makes the reply from the state, and changes nothing."""
    decide: Callable[[SqliteState, At, Request], Decision] | None = None
    """Checks the request against the state and returns the events to log. Changes nothing itself."""
    make_reply: Callable[[SqliteState, Decision, int], Reply] | None = None
    """Makes a command's reply; None: an empty one. The command's log entry contains the reply, so the reply
    is made first, from the state before the command. The last argument is the entry's sequence number."""
    grows: bool = False
    """The metadata grows: the request is refused while the disk of the metadata is nearly full."""
    shrinks: Callable[[Request], bool] = lambda _request: False
    """True for the requests that are taken even then."""
    frees_chunks: Callable[[SqliteState, Request], bool] = lambda _state, _request: False
    """True for requests that trade old chunks for new ones, which may be what has filled the metadata's disk.
    They are taken only if that can be the cause, because they may never end, and would use up the reserve."""
    speculative: bool = False
    """The master may reply before etcd has the entries that the reply shows (docs/design/many-servers.md)."""
    shows_state: bool = True
    """False: the reply only acknowledges a report, so it never waits for etcd."""

    # Inodes and leases

    reaches: Callable[[SqliteState, Request], Iterable[int | None]] = lambda _state, _request: ()
    """Inodes whose attributes or content the request reads or changes. If another session has the write
    lease of one, the master recalls that lease first. None stands for a name that does not exist."""
    describes: Callable[[Request, Reply], Iterable[int]] = lambda _request, _reply: ()
    """Inodes that the reply describes. The session gets a read lease on each, and may cache the reply."""
    cacheable: bool = True
    """False: the session gets no read leases with the reply."""
    finds_name: bool = False
    """A NotFoundError says that directory `parent` lacks the name. The session may cache that, too."""
    takes_write_lease: Callable[[Request], int] | None = None
    """The inode whose write lease the session gets with the reply; 0: none."""
    ends_caches: Callable[[Request], int] | None = None
    """The inode whose read leases the master recalls before it performs the request; 0: none. For changes of
    content: sessions answer these recalls after their reads under way, which must not show the change yet."""
    needs_write_lease: bool = False
    """Refused with StaleError unless the session has the write lease of `inode`."""
    ends_reads: bool = False
    """Running reads need the reply to end. The request skips the queue while a read lease is recalled."""
    changes_names: bool = False
    """The reply also carries the new attributes of the directories that changed."""
    leave_out: Callable[[Request, Reply, Callable[[int], int]], None] | None = None
    """Removes files that another session writes from a reply that was fetched ahead, so that no session must
    commit for it. The last argument returns the session that writes an inode, or 0."""

    # What the client does when no reply comes

    opens: bool = False
    """The session has the file open after the reply. Without a reply the client cannot know whether it has:
    it resumes the session, which reports all open files."""
    of_one_session: bool = False
    """Uses leases or stripes of its session. The client never repeats the request in another session."""
    program_waits: bool = False
    """A program waits for the reply. In a long outage it gets an error soon."""

    def changes(self, request: Request) -> bool:
        """Whether the request changes `inodes`, apart from `only_reads`, or asks for the right to."""
        return Permission.WRITE in self.permission or (self.writes is not None and self.writes(request))

    def check_real(self, request: Request) -> None:
        """Check that the request changes nothing in a snapshot. Raises ReadOnlyError."""
        if self.changes(request):
            for field in self.inodes:
                if field not in self.only_reads:
                    check_real(getattr(request, field))
