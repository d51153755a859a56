"""The one tree of WormFS errors, and the one table from each to errno and exit code.

Every error's message is one line: what was wrong, where, and what to do about it.
The rpc layer maps the same classes to gRPC status codes and to `ErrorReply.code`,
which is the class's name.
"""

import errno
from typing import ClassVar, Self


class WormError(Exception):
    """Any failure WormFS reports. `errno` is the result of the failed file system call."""

    errno: ClassVar[int] = errno.EIO
    exit_code: ClassVar[int] = 1

    inode: int | None = None
    """The file that the message names by its number. Whoever knows its path shows that (fs/errors.py)."""
    path: bytes | None = None
    """The path with which the message begins."""
    reason: str = ""
    """With `inode` or `path`: what was wrong, in words that can follow a path."""
    is_reply: bool = False
    """Whether a server has sent this error. Then that server runs."""

    @classmethod
    def at(cls, inode: int, reason: str, noun: str = "inode") -> Self:
        """An error with a message such as `inode 7: a write past the largest file size`."""
        error = cls(f"{noun} {inode}: {reason}")
        error.inode, error.reason = inode, reason
        return error

    @classmethod
    def about(cls, subject: int | str, predicate: str, noun: str = "inode") -> Self:
        """An error with a message such as `inode 7 is immutable`. Its reason is `it is immutable`.

        `subject`: an inode, or the words for something that is no file.
        """
        if isinstance(subject, str):
            return cls(f"{subject} {predicate}")
        error = cls(f"{noun} {subject} {predicate}")
        error.inode, error.reason = subject, f"it {predicate}"
        return error

    def copy(self) -> Self:
        """The same error without its traceback, for one of several callers that wait for one result."""
        error = type(self)(self.message)
        if self.path is None:  # else the next caller must be able to put its own path first
            vars(error).update(vars(self))
        return error

    @property
    def message(self) -> str:
        """The one line for people."""
        return str(self.args[0]) if self.args else type(self).__name__


class NotFoundError(WormError):
    """No such file, directory, chunk, node or disk."""

    errno = errno.ENOENT


class ExistsError(WormError):
    """The name is taken."""

    errno = errno.EEXIST


class NotDirectoryError(WormError):
    """A directory was needed."""

    errno = errno.ENOTDIR


class IsADirectoryWormError(WormError):
    """Anything but a directory was needed."""

    errno = errno.EISDIR


class NotEmptyError(WormError):
    """The directory has entries."""

    errno = errno.ENOTEMPTY


class NameTooLongError(WormError):
    """A name over 255 bytes, or a symlink target over 4,095."""

    errno = errno.ENAMETOOLONG


class ConditionError(WormError):
    """The entry that a change would replace or remove is not the expected version."""

    errno = errno.ECANCELED


class BusyError(WormError):
    """Something else still needs what was to be removed."""

    errno = errno.EBUSY


class CrossShareError(WormError):
    """Names of one inode cannot be in different shares."""

    errno = errno.EXDEV


class InvalidError(WormError):
    """An argument that is wrong in every state of the cluster."""

    errno = errno.EINVAL
    exit_code = 2


class SymlinkLoopError(InvalidError):
    """A path leads through too many symbolic links."""

    errno = errno.ELOOP


class NotPermittedError(WormError):
    """The operation is not allowed on such an inode."""

    errno = errno.EPERM


class RetainedError(NotPermittedError):
    """Retention or a legal hold keeps the file or the snapshot as it is."""


class RefusedError(NotPermittedError):
    """Who asks has no right to this. Servers note each such refusal in the audit trail."""

    is_revoked: bool = False
    """Whether the cause is that the cluster has revoked the caller's identity."""


class UnknownCallerError(NotPermittedError):
    """The caller's password, login or API key is missing or not good."""


class TooManyAttemptsError(RefusedError):
    """Too many logins have failed: the caller must wait."""


class CapabilityError(RefusedError):
    """The request for a chunk has no capability that is good for it (core/auth/capabilities.py)."""


class ReadOnlyShareError(RefusedError):
    """The identity may read the share, but change nothing in it."""

    errno = errno.EROFS


class AccessDeniedError(WormError):
    """The user does not have the permission that the operation needs."""

    errno = errno.EACCES


class NoKeyError(WormError):
    """The key of encrypted bytes is not at hand."""

    errno = errno.ENOKEY


class TooManyLinksError(WormError):
    """The inode has as many links as it may."""

    errno = errno.EMLINK


class NoXattrError(WormError):
    """No such extended attribute."""

    errno = errno.ENODATA


class TooLargeError(WormError):
    """A file past the largest size, or a value past its limit."""

    errno = errno.EFBIG


class RangeError(WormError):
    """An extended attribute's name or value past its limit."""

    errno = errno.ERANGE


class NoDataError(WormError):
    """The file has no data at or after an offset (ENXIO of lseek)."""

    errno = errno.ENXIO


class NotSupportedError(WormError):
    """WormFS does not support this operation."""

    errno = errno.EOPNOTSUPP


class StaleError(WormError):
    """The inode or handle is gone for good."""

    errno = errno.ESTALE


class CursorExpiredError(WormError):
    """The changes after a cursor are not known any more: the watcher must list its directory again."""

    errno = errno.ESTALE


class BadHandleError(WormError):
    """The handle is not open, or not open for this."""

    errno = errno.EBADF


class NoSpaceError(WormError):
    """Too little free space on enough disks."""

    errno = errno.ENOSPC


class QuotaError(WormError):
    """The quota of a directory or of a user has no space for this."""

    errno = errno.EDQUOT


class PaymentError(WormError):
    """Storage credits were not paid: the account has too few, or the provider declined."""

    errno = errno.EDQUOT


class ReadOnlyError(WormError):
    """Nothing may be changed now."""

    errno = errno.EROFS


class LockedError(WormError):
    """Another owner holds a conflicting lock, and the request does not wait."""

    errno = errno.EAGAIN


class LockCircleError(WormError):
    """Waiting for the lock would be a deadlock: its holder waits for the caller, maybe through others."""

    errno = errno.EDEADLK


class LockLostError(WormError):
    """The mount lost its connection for too long: another mount may have held the lock since."""


class UnavailableError(WormError):
    """A node, disk or the master cannot be reached; the same call may succeed later."""

    exit_code = 3


class DeadlineError(UnavailableError):
    """No answer within the call's deadline."""

    errno = errno.EIO


class NoQuorumError(UnavailableError):
    """Too few servers are up to elect a master. An operator must start more of them."""

    errno = errno.ETIMEDOUT


class UncertainError(UnavailableError):
    """The request was sent and no reply came: it was done, will still be done, or never will be."""


class GracePeriodError(UnavailableError):
    """A new master makes no change of its own while clients may still bring entries of the last one."""


class NotMasterError(UnavailableError):
    """The node asked is not the master; ask for the cluster map."""


class ProviderError(WormError):
    """The OpenID Connect provider fails. After an UnavailableError nodes would drop their master instead."""


class UnclearAnswerError(ProviderError):
    """The provider's answer may mean that it fails, or that the user is gone."""


class CallerGoneError(WormError):
    """The calling program was killed, so its request is not started."""

    errno = errno.EINTR


class SessionExpiredError(UnavailableError):
    """The session is unknown or fenced; its leases and allocated stripes are gone."""


class DataLossError(WormError):
    """Bytes that cannot be rebuilt. WormFS never returns zeros or old data instead."""


class NewerProgramError(DataLossError):
    """A newer program wrote this, and this one cannot read it: upgrade WormFS."""


class SealBrokenError(DataLossError):
    """Encrypted bytes that their key does not open: somebody changed them, or put them elsewhere."""


DecryptionError = SealBrokenError
"""The name in our code. The class keeps its released name, which is also its code on the wire."""


class InlineChecksumError(DataLossError):
    """Inline data has changed on its way between a client and the master."""


class FramesBrokenError(DataLossError):
    """A compressed stripe that cannot be decompressed: its writer made it wrongly."""


class TooFewChunksError(DataLossError):
    """Fewer than k chunks of a stripe can be read."""


class ChunksOfflineError(TooFewChunksError):
    """Enough chunks may exist, but their servers or disks do not answer now."""


class ChunksNotReadyError(ChunksOfflineError):
    """As ChunksOfflineError, and one of these servers has replied that it will serve them later."""


class ChunksRefusedError(TooFewChunksError):
    """Nodes refuse to send chunks. They may not know yet what this identity may do since a moment ago."""


class ChunkError(WormError):
    """Something is wrong with one chunk. The other chunks of its stripe may be good."""


class ChunkCorruptError(ChunkError):
    """A checksum does not match."""


class ChunkSizeError(ChunkError):
    """A chunk is shorter or longer than its header or stripe says."""


class WrongChunkError(ChunkError):
    """A sound chunk of another stripe, file, index or cluster."""


class TooFewDisksError(WormError):
    """Too few disks are online for a write, and none came back in time."""


class DiskError(WormError):
    """A disk failed and was taken offline."""


class WrongClusterError(WormError):
    """A node, disk or chunk of another cluster."""

    errno = errno.EINVAL


class OtherClusterError(WormError):
    """Only nodes of another cluster answer at the configured addresses. A retry cannot help."""


class ProtocolError(WormError):
    """The peer sent what the protocol does not allow."""


class ConfigError(WormError):
    """A configuration that cannot be used; names file and line."""

    errno = errno.EINVAL
    exit_code = 2


class S3Error(InvalidError):
    """A refusal that has a code in the S3 API. The message begins with this code."""

    @classmethod
    def of(cls, code: str, reason: str) -> S3Error:
        """`code`: such as NoSuchKey."""
        return cls(f"{code}: {reason}")


class BucketChangedError(StaleError):
    """A request was allowed under a bucket's older configuration: fetch that again, and decide anew."""


class FatalError(Exception):
    """Going on could damage data, so the node must end. It is no WormError, and no worker contains it."""


def leaves(error: BaseException) -> list[BaseException]:
    """The errors in a group and in its nested groups; any other error by itself."""
    if isinstance(error, BaseExceptionGroup):
        return [leaf for each in error.exceptions for leaf in leaves(each)]
    return [error]


def _tree(root: type[WormError]) -> dict[str, type[WormError]]:
    found = {root.__name__: root}
    for child in root.__subclasses__():
        found |= _tree(child)
    return found


ERRORS_BY_NAME: dict[str, type[WormError]] = _tree(WormError)
