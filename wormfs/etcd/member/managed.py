"""The etcd member of this node: started, watched, started again, and ended with a clean stop.

The member does not die with the node: it runs in a session of its own, and a node that starts takes a running
one over. Only a requested stop ends the member: when one error (an entry of a newer program) ends all nodes,
the quorum must stay. FOLDER holds `data/` (etcd's), `etcd.log`, `pid` (process id and start time) and `lock`,
which the node that looks after the member holds.

A member that lost its data must not come back under its old identity: it would not know its earlier votes,
and committed data could be lost. See begin.py, and replacement.py for a member whose data is damaged.
"""

import datetime
import fcntl
import logging
import os
import shutil
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import trio

from wormfs.core.errors import ConfigError, DiskError, UnavailableError, WormError
from wormfs.etcd import queries as etcd_queries
from wormfs.etcd.client import EtcdClient
from wormfs.etcd.consistency import diverged
from wormfs.etcd.member import begin as etcd_begin
from wormfs.etcd.member import certificate as etcd_certificate
from wormfs.etcd.member import command as etcd_command
from wormfs.etcd.member import process as etcd_output
from wormfs.etcd.member import process as etcd_process
from wormfs.etcd.member.changes import correct_address, options_of, promote
from wormfs.etcd.member.process import EtcdProcess, keep_cached
from wormfs.etcd.member.replacement import OUTVOTED, MemberReplacement
from wormfs.etcd.tls import TlsFiles
from wormfs.settings.node import MetadataConfig
from wormfs.store.late_mounts import wait_mounted
from wormfs.system.retry import retry
from wormfs.system.worker import NodeWorker

log = logging.getLogger(__name__)

START_WAIT_S = 10.0
STOP_WAIT_S = 10.0
_KILL_WAIT_S = 10.0
_BACK_OFF_MIN_S = 1.0
_BACK_OFF_MAX_S = 30.0
_FILES_CHECK_S = 60.0
_COMPARE_S = 60.0
_COMPARE_SHARE = 0.1
_ANSWER_S = 2.0
_HEALTH_POLL_S = 0.2
_FREE_BYTES = 256 << 20  # two write-ahead files of 64 MB, made at once, and the database


class ManagedMember:
    """Runs the member `metadata.member`. `has_run`: this node has been in the cluster before.

    With `has_run`, an empty folder means that the member lost its data, even while no other member answers.
    """

    def __init__(
        self,
        metadata: MetadataConfig,
        *,
        cluster_name: str,
        has_run: bool = False,
        alone: bool = False,
        start_wait_s: float = START_WAIT_S,
        former_endpoints: Sequence[str] = (),
    ) -> None:
        """`alone`: the member keeps its data, and removes all other members for good.

        `former_endpoints`: where it was before its address changed; its certificate names these hosts, too.

        Raises ConfigError when `metadata` does not configure a managed member.
        """
        if not metadata.managed or metadata.folder is None:
            raise ConfigError("metadata: no managed etcd member is configured")
        self._metadata = metadata
        self._cluster_name = cluster_name
        self._has_run = has_run
        self._alone = alone
        self._former_endpoints = former_endpoints
        self.proxy = ""
        """From its next start on, the member dials the others through this HTTP proxy."""
        self.was_removed = False
        self.failure = ""
        """Why it died, until its first start has succeeded."""
        self._start_wait_s = start_wait_s
        self._folder = metadata.folder.absolute()
        self._data = self._folder / "data"
        self._log_file = self._folder / "etcd.log"
        self._pid_file = self._folder / "pid"
        self._binary = Path()
        self._tls: TlsFiles | None = None
        self._process: EtcdProcess | None = None
        self._log_start = 0
        self._scope = trio.CancelScope()
        self._ended: trio.Event | None = None
        self._announced = False
        self._restarted: trio.Event | None = None  # while it is restarted on purpose
        self._refused: ConfigError | None = None
        self._replacement = MemberReplacement(metadata, cluster_name, self._data)
        self._suspended_s = 0.0
        self._has_crashed = False  # its last death pointed at its data
        self._checker = NodeWorker(
            "etcd-check", "compares the etcd member's keys with the others'", log, level=logging.ERROR
        )

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Keep the member running until `stop` or cancellation, which leaves it running.

        Calls `task_status.started` when the member is healthy, or after `start_wait_s`: other members may
        have to start first. Raises before that: ConfigError (no etcd, a wrong version, another cluster),
        DiskError (the folder), UnavailableError (another node looks after the member), DataLossError (its
        data is gone, and what to do).
        Also raises ConfigError for a member that was removed from the cluster. If this is noticed later, the
        log gets a line, and the node goes on without a member.
        """
        self._ended, self._scope = trio.Event(), trio.CancelScope()
        try:
            with self._scope:
                await wait_mounted(self._folder, self._metadata.binary)
                self._binary = etcd_command.find_binary(self._metadata.binary)
                await etcd_command.check_version(self._binary)
            if self._scope.cancel_called:
                return
            self._scope = trio.CancelScope()
            etcd_command.check_files(self._metadata)
            await trio.to_thread.run_sync(self._make_folder)
            with _locked(self._folder), self._scope:
                await self._first_certificate()
                self._tls = etcd_certificate.member_files(self._metadata, self._folder)
                await self._begin()
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._announce, task_status)
                    nursery.start_soon(self._look_after_files)
                    nursery.start_soon(keep_cached, self._data)
                    nursery.start_soon(
                        partial(self._checker.run, self._compare, _COMPARE_S, share=_COMPARE_SHARE)
                    )
                    await self._supervise(nursery)
                    nursery.cancel_scope.cancel()  # it has been taken out of the cluster
            if self._refused is not None:
                raise self._refused
        finally:
            self._ended.set()

    async def stop(self) -> None:
        """End the member when the node stops, but leave it running when the node stops because of an error.

        Call it in the `finally` of the code that needs the member. A cancellation counts as a requested stop.
        """
        if not _error_under_way():
            await self.end()
        elif self._process is not None:
            log.warning(
                "after an error the etcd member (process %d) goes on; only a clean stop of the node ends it",
                self._process.pid,
            )

    async def end(self) -> None:
        """End the member: SIGTERM, after 10 s SIGKILL. Returns when it is gone, even in a cancelled scope."""
        with trio.CancelScope(shield=True):
            self._scope.cancel()
            if self._ended is not None:
                await self._ended.wait()
            process, self._process = self._process, None
            if process is None:
                return
            for number, wait_s in ((signal.SIGTERM, STOP_WAIT_S), (signal.SIGKILL, _KILL_WAIT_S)):
                process.send(number)
                with trio.move_on_after(wait_s):
                    await process.wait()
                    self._pid_file.unlink(missing_ok=True)
                    log.info("the etcd member stopped")
                    return
                log.warning("the etcd member (process %d) did not end by %s", process.pid, number.name)

    def use(self, metadata: MetadataConfig) -> None:
        """Take settings that name other members beside this one."""
        self._metadata = metadata
        self._replacement.use(metadata)

    def suspend(self, for_s: float) -> None:
        """Kill the member, and start it again after this time. On SIGTERM it would try to hand over first."""
        if self._process is not None and self._restarted is None:
            self._suspended_s = for_s
            self._process.send(signal.SIGKILL)

    def check_soon(self) -> None:
        """Compare its keys with those of the other members now, and replace it if they differ."""
        self._checker.wake()

    async def check(self) -> None:
        """As `check_soon`, but return when the comparison is done. Damage goes to `system.damage`."""
        with self._checker.round():
            await self._compare()

    @property
    def is_plain(self) -> bool:
        """Whether it talks without TLS."""
        return self._tls is None

    @property
    def is_outdated(self) -> bool:
        """Whether it must be restarted to trust the same CAs as this node."""
        return self._metadata.ca_file is None and not etcd_certificate.trusts_as_node(self._folder)

    async def restart(self, *, with_tls: bool = False) -> None:
        """Stop the member, and start it again at once. Returns when it is well.

        `with_tls`: it gets a certificate of the cluster's CA first. Raises ConfigError.
        """
        if with_tls:
            await trio.to_thread.run_sync(partial(self._certify, first=True))
        if self._process is not None:
            self._restarted = trio.Event()
            self._process.send(signal.SIGTERM)
            await self._restarted.wait()
        await self._wait_healthy()
        await correct_address(self._metadata, self._tls)

    # The start

    def _make_folder(self) -> None:
        try:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            if not self._alone:  # else the old data may be the last
                self._replacement.free_space(_FREE_BYTES)
            self._data.mkdir(mode=0o700, exist_ok=True)
            probe = self._folder / ".probe"
            probe.write_bytes(bytes(4096))
            probe.unlink()
            free_bytes = shutil.disk_usage(self._folder).free
        except OSError as error:
            raise DiskError(
                f"metadata.folder {self._folder}: etcd's member cannot keep its data there: {error.strerror}"
            ) from None
        if free_bytes < _FREE_BYTES and not self._has_data():
            kept = "".join(
                f"; {each} is the database of an outvoted member: move it away, or delete it if all is well"
                for each in self._replacement.kept_databases()
            )
            raise DiskError(
                f"metadata.folder {self._folder} has {free_bytes >> 20} MiB free; etcd's member needs "
                f"{_FREE_BYTES >> 20} MiB to begin with: free some space{kept}"
            )

    async def _first_certificate(self) -> None:
        """A new member has TLS from its beginning, unless the others have not migrated to TLS yet."""
        first = not self._has_data() and not await etcd_begin.are_plain(self._metadata)
        await trio.to_thread.run_sync(partial(self._certify, first=first))

    def _has_data(self) -> bool:
        return any(self._data.glob("member/wal/*.wal"))  # etcd checks the same

    async def _begin(self) -> None:
        """Take the running member over, else start it. Raises as `run` does."""
        found = etcd_process.find_running(self._pid_file, etcd_command.data_argument(self._data))
        if found is not None:
            self._adopt(found)
            if self._replacement.is_pending:
                found.send(signal.SIGKILL)
            return
        if self._replacement.is_pending:
            if not self._alone:
                return  # _supervise goes on with it
            self._replacement.unmark()
        try:
            await self._start()
        except UnavailableError as error:
            log.error("%s", error.message)  # _supervise tries again

    def _adopt(self, found: EtcdProcess) -> None:
        self._process = found
        self._has_run = True
        self._log_start = etcd_output.length(self._log_file)
        etcd_process.record(self._pid_file, found)
        log.info("took over the etcd member, process %d", found.pid)
        wanted = etcd_command.command(
            self._metadata,
            self._binary,
            self._data,
            self._tls,
            token=self._cluster_name,
            state="",
            cluster=(),
        )
        differ = [
            argument.partition("=")[0]
            for argument in wanted[1:]
            if not argument.startswith("--initial-") and argument not in found.arguments()
        ]
        if differ:
            log.warning(
                "the etcd member runs with other settings (%s) until the next clean stop",
                ", ".join(differ),
            )

    async def _start(self) -> None:
        """Start the process. Raises ConfigError, DiskError, DataLossError, UnavailableError."""
        await trio.to_thread.run_sync(self._make_folder)
        self._has_run = self._has_run or self._has_data()
        beginning = etcd_begin.configured(self._metadata, self._tls)  # with data etcd ignores it
        if self._alone:
            beginning = etcd_begin.alone(self._metadata, self._tls)
        elif not self._has_data():
            beginning = await etcd_begin.without_data(
                self._metadata, self._tls, self._data, has_run=self._has_run
            )
        self._tls = etcd_certificate.member_files(self._metadata, self._folder)
        if self._tls is not None:
            await trio.to_thread.run_sync(etcd_certificate.trust, self._folder)
            self._tls.context()  # etcd would end again and again
        etcd_output.bound(self._log_file)
        self._log_start = etcd_output.length(self._log_file)
        command = etcd_command.command(
            self._metadata,
            self._binary,
            self._data,
            self._tls,
            token=self._cluster_name,
            state=beginning.state,
            cluster=beginning.cluster,
        ) + ([etcd_command.ALONE] if self._alone and self._has_data() else [])
        try:
            proxy = {"HTTPS_PROXY": self.proxy} if self.proxy else {}
            self._process = etcd_process.start(
                command, self._log_file, etcd_command.member_environment(os.environ) | proxy
            )
            etcd_process.record(self._pid_file, self._process)
        except OSError as error:
            raise DiskError(f"{self._binary} cannot be started in {self._folder}: {error.strerror}") from None
        log.info("started the etcd member, process %d, with %s", self._process.pid, self._binary)

    # While it runs

    async def _announce(self, task_status: trio.TaskStatus[None]) -> None:
        with trio.move_on_after(self._start_wait_s) as waited:
            await self._wait_healthy()
            if self._has_run:  # before the node reads from it
                await self.check()
                await self._wait_healthy()
        if waited.cancelled_caught:
            log.warning(
                "the etcd member is not well after %g s: a majority of %s must run; going on without",
                self._start_wait_s,
                ", ".join(self._metadata.endpoints),
            )
        self._announced = True
        task_status.started()
        await self._get_vote()

    async def _get_vote(self) -> None:
        await self._wait_healthy()
        self._has_run = True
        log.info("the etcd member is well")
        await correct_address(self._metadata, self._tls)
        await promote(self._metadata, by_itself=not self._metadata.automatic)
        await self._replacement.clean_up()

    async def _compare(self) -> None:
        if (process := self._process) is None or self._alone:
            return
        async with EtcdClient(options_of(self._metadata)) as client:
            is_wrong = self._metadata.member in await diverged(client)
        if is_wrong and process is self._process and not self._replacement.is_pending:
            try:
                await self._replacement.begin(OUTVOTED)
            except WormError as error:
                raise UnavailableError(
                    f"the etcd member is not replaced, although {OUTVOTED}: {error.message}"
                ) from None
            finally:
                if self._process is not None and self._replacement.is_pending:
                    self._process.send(signal.SIGKILL)

    async def _wait_healthy(self) -> None:
        while True:  # etcd does not report this by itself
            if await etcd_queries.is_healthy(self._metadata.member, self._tls, timeout_s=_ANSWER_S):
                self.failure = ""
                return
            await trio.sleep(_HEALTH_POLL_S)

    async def _look_after_files(self) -> None:
        async def look() -> None:
            await trio.to_thread.run_sync(etcd_output.bound, self._log_file)
            await trio.to_thread.run_sync(self._certify)

        worker = NodeWorker(
            "etcd-files",
            "renews the etcd member's certificate, and limits its log file",
            log,
            level=logging.ERROR,
            errors=(WormError, OSError),
            failing="the etcd member's certificate cannot be renewed",
        )
        await worker.run(look, _FILES_CHECK_S)

    def _certify(self, *, first: bool = False) -> None:
        now = datetime.datetime.now(datetime.UTC)
        if etcd_certificate.certify(
            self._metadata, self._folder, now, first=first, former=self._former_endpoints
        ):
            log.info("the etcd member has a new certificate, in %s", self._folder)

    async def _supervise(self, nursery: trio.Nursery) -> None:
        """Start the member again whenever it dies; return when it was removed from the cluster."""
        delay_s = _BACK_OFF_MIN_S
        while True:
            if self._process is not None:
                began = trio.current_time()
                how = await self._process.wait()
                self._process = None
                if self._replacement.is_pending or self._suspended_s:
                    delay_s, self._suspended_s = max(self._suspended_s, _BACK_OFF_MIN_S), 0.0
                    continue
                if await trio.to_thread.run_sync(etcd_output.says_removed, self._log_file, self._log_start):
                    self._taken_out()
                    return
                if trio.current_time() - began > _BACK_OFF_MAX_S:
                    delay_s = _BACK_OFF_MIN_S
                if self._restarted is not None:
                    log.info("the etcd member ended to be restarted")
                    await self._start_again()
                    self._restarted.set()
                    self._restarted = None
                    continue
                words = await trio.to_thread.run_sync(etcd_output.last_words, self._log_file, self._log_start)
                log.error("the etcd member died (%s): %s; starting it again in %g s", how, words, delay_s)
                self.failure = f"etcd ended with: {words.partition('; ')[0]}"
                await self._judge_death()
            if self._replacement.is_pending:
                await self._make_room()
                nursery.start_soon(self._get_vote)
                delay_s = _BACK_OFF_MIN_S
            await trio.sleep(delay_s)
            delay_s = min(2 * delay_s, _BACK_OFF_MAX_S)
            if not self._replacement.is_pending:  # a comparison may have ended meanwhile
                await self._start_again()

    async def _judge_death(self) -> None:
        """Give the member up when it has died of its data twice in a row."""
        damage = await trio.to_thread.run_sync(etcd_output.damage, self._log_file, self._log_start)
        if damage and self._has_crashed and not self._alone:
            try:
                await self._replacement.begin(damage)
            except WormError as error:
                log.error("the etcd member's data is damaged, and it is not replaced now: %s", error.message)
        self._has_crashed = bool(damage) and not self._replacement.is_pending

    async def _make_room(self) -> None:
        await retry(
            self._replacement.make_room,
            on=WormError,
            pause_s=_BACK_OFF_MIN_S,
            pause_max_s=_BACK_OFF_MAX_S,
            failed=lambda error: log.warning("the etcd member is not replaced yet: %s", error.message),
        )

    async def _start_again(self) -> None:
        try:
            await self._start()
        except WormError as error:
            log.error("the etcd member cannot be started: %s", error.message)

    def _taken_out(self) -> None:
        self._pid_file.unlink(missing_ok=True)
        self.was_removed = True
        if self._metadata.automatic:
            log.info("the etcd member was removed from the cluster")
            return
        message = (
            f"metadata.member {self._metadata.member} was taken out of the etcd cluster and may not come "
            f"back under its old identity: remove {self._data}, run `wormfs members add --node-config FILE` "
            "with this node's configuration, then start it again"
        )
        if self._announced:
            log.error("%s; until then it goes on without its own etcd member", message)
        else:
            self._refused = ConfigError(message)


def _error_under_way() -> bool:
    """True if an error, not a cancellation, led to the caller's `finally`."""
    error = sys.exception()
    if isinstance(error, BaseExceptionGroup):
        return error.split(trio.Cancelled)[1] is not None
    return error is not None and not isinstance(error, trio.Cancelled)


@contextmanager
def _locked(folder: Path) -> Iterator[None]:
    """Hold FOLDER/lock. Raises UnavailableError when another node does, DiskError."""
    try:
        descriptor = os.open(folder / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        raise DiskError(f"{folder}/lock cannot be opened: {error.strerror}") from None
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise UnavailableError(f"another wormfs-node looks after the etcd member in {folder}") from None
        yield
    finally:
        os.close(descriptor)
