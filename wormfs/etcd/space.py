"""The size of etcd's database against its quota, and the maintenance that makes it smaller.

The quota counts the length of each member's database file. Deleting keys frees nothing. Compaction frees
their pages for new keys, and only defragmentation shortens the file. A member whose file reaches the quota
raises the NOSPACE alarm: then all members refuse puts and new leases until a client disarms it.
"""

import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import trio

from wormfs.core.errors import NotPermittedError, UnavailableError
from wormfs.core.wording import human_bytes
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.types import EtcdStatus

DEFAULT_QUOTA_BYTES = 2 << 30
"""etcd's own default; assumed for a member that does not report its quota."""
LONG_FILE = 0.6
"""Share of the quota from which a file is worth defragmenting ..."""
FREE_PAGES = 0.15
"""... if this share of the quota is free pages, or the alarm is raised."""
SHRUNK_MAX_BYTES = 64 << 20
"""Far below the quota, only a file with so little in use is defragmented: that takes a moment.

An idle member reports about 40 MiB in use for the log's tail of 16 MiB.
"""
SHRINK_GAIN_BYTES = 32 << 20
SHRINK_AFTER_S = 60.0
"""It must have been mostly free for so long: a busy log soon fills the pages again."""
_STATUS_S = 1.0
_MAINTENANCE_S = 120.0
_QUOTA_FRESH_S = 60.0
_AGAIN_S = 5.0
_REST_FACTOR = 4
"""A member answers nobody while it defragments. Afterwards all are left alone so many times as long."""
_LEAST_QUOTA_BYTES = 8 << 20
log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class MemberSpace:
    """The database of one member."""

    endpoint: str
    file_bytes: int
    used_bytes: int
    quota_bytes: int
    revision: int
    alarmed: bool

    @property
    def fullness(self) -> float:
        """The share of the quota that keys and their history take."""
        return self.used_bytes / self.quota_bytes

    @property
    def is_fragmented(self) -> bool:
        """Whether defragmenting is due. Under the alarm `used_bytes` may be out of date."""
        has_free_pages = self.file_bytes - self.used_bytes >= FREE_PAGES * self.quota_bytes
        return self.file_bytes >= LONG_FILE * self.quota_bytes and (has_free_pages or self.alarmed)

    @property
    def is_mostly_free(self) -> bool:
        """Whether defragmenting would give much space back, and be quick."""
        is_worth = self.file_bytes - self.used_bytes >= max(SHRINK_GAIN_BYTES, self.used_bytes)
        return is_worth and 0 < self.used_bytes <= SHRUNK_MAX_BYTES


class EtcdSpace:
    """Measures and maintains the members at a client's endpoints. Methods raise as EtcdClient says."""

    def __init__(self, client: EtcdClient) -> None:
        self._client = client
        self._quotas: dict[str, int] = {}  # by endpoint, as the four below
        self._quota_read_s: dict[str, float] = {}
        self._alarm_bytes: dict[str, int] = {}  # the longest file seen under an alarm
        self._defragmented: dict[str, float] = {}  # when
        self._free_since_s: dict[str, float] = {}
        self._rest_until_s = float("-inf")
        self._may_shrink = True
        self._all_answer = False
        self.step_down: Callable[[str], Awaitable[None]] | None = None
        """Gets a member before it defragments. As the leader it would renew no lease meanwhile."""

    async def measure(self) -> list[MemberSpace]:
        """The members that answer; at least one."""
        asked = await self._client.status(timeout_s=_STATUS_S)
        answers = [each for each in asked if not each.problem]
        self._all_answer = len(answers) == len(asked)
        if not answers:
            raise UnavailableError("no member of etcd reports the size of its database")
        return [await self._space_of(each) for each in answers]

    async def _space_of(self, status: EtcdStatus) -> MemberSpace:
        endpoint, now_s = status.endpoint, trio.current_time()
        alarmed = any("NOSPACE" in alarm for alarm in status.alarms)
        if alarmed:
            seen_bytes = self._alarm_bytes.get(endpoint, _LEAST_QUOTA_BYTES)
            self._alarm_bytes[endpoint] = max(seen_bytes, status.db_size_bytes)
        if alarmed or now_s >= self._quota_read_s.get(endpoint, float("-inf")) + _QUOTA_FRESH_S:
            self._quota_read_s[endpoint] = now_s
            if reported := await self._client.quota_bytes(endpoint):
                self._quotas[endpoint] = reported
        quota_bytes = self._quotas.get(endpoint) or self._alarm_bytes.get(endpoint, DEFAULT_QUOTA_BYTES)
        used_bytes = status.db_size_in_use_bytes
        return MemberSpace(endpoint, status.db_size_bytes, used_bytes, quota_bytes, status.revision, alarmed)

    async def compact(self) -> None:
        """Drop all history. Returns when the member that was asked has freed the pages."""
        revision = max(each.revision for each in await self.measure())
        await self._client.compact(revision, physical=True, timeout_s=_MAINTENANCE_S)

    async def defragment(self, members: list[MemberSpace]) -> None:
        """Defragment those that need it, one at a time, so that the others keep their quorum."""
        began_s = trio.current_time()
        if began_s < self._rest_until_s:
            return
        try:
            for member in members:
                due_s = self._defragmented.get(member.endpoint, float("-inf")) + _AGAIN_S
                if member.is_fragmented and began_s >= due_s:
                    await self._defragment(member)
            await self._shrink(members)
        except NotPermittedError as error:
            raise NotPermittedError(
                "etcd lets only its role root defragment: give metadata.user that role, or run "
                "`etcdctl defrag`"
            ) from error
        finally:
            now_s = trio.current_time()
            self._rest_until_s = now_s + _REST_FACTOR * (now_s - began_s)

    async def _defragment(self, member: MemberSpace) -> None:
        self._free_since_s.pop(member.endpoint, None)
        if self.step_down is not None:
            await self.step_down(member.endpoint)
        await self._client.defragment(member.endpoint, timeout_s=_MAINTENANCE_S)
        self._defragmented[member.endpoint] = trio.current_time()
        size = human_bytes(member.file_bytes)
        log.info("defragmented the etcd member %s, which had %s", member.endpoint, size)

    async def _shrink(self, members: list[MemberSpace]) -> None:
        """Give back the free pages of one member that is far from its quota, if the others can stand in."""
        now_s, before = trio.current_time(), self._free_since_s
        free = [each for each in members if each.is_mostly_free and self._may_shrink and self._all_answer]
        self._free_since_s = {each.endpoint: before.get(each.endpoint, now_s) for each in free}
        due = [each for each in free if now_s - self._free_since_s[each.endpoint] >= SHRINK_AFTER_S]
        try:
            for member in due[:1]:
                await self._defragment(member)
        except NotPermittedError:  # nothing depends on it
            self._may_shrink = False

    async def clear_alarm(self) -> None:
        """Compact, defragment, and disarm the alarm. Raises UnavailableError if a file is still too long."""
        await self.compact()
        try:
            await self.defragment(await self.measure())
        finally:  # also if only an admin may defragment, and has done it
            members = await self.measure()
            full = [each for each in members if each.file_bytes >= each.quota_bytes]
            if not full:
                await self._client.disarm_no_space()
        if full:
            raise UnavailableError(
                f"the etcd member {full[0].endpoint} holds {human_bytes(full[0].file_bytes)}, and its quota "
                f"is {human_bytes(full[0].quota_bytes)}: delete other programs' keys, or raise "
                "--quota-backend-bytes"
            )
        log.warning("etcd's NOSPACE alarm is disarmed")
