"""`python -m fuse_client`: the process behind one mount. `wormfs mount` starts it.

With --ready-fd the process reports to its parent whether the mount works. It writes one line to that
descriptor: `OK`, or an error's class name, a tab and the message. Then it runs on alone; its output is a log
file.

The first process forks at once: the parent becomes the supervisor, which starts later ones with --take-over.
"""

import argparse
import dataclasses
import logging
import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from wormfs.system.importing import importing

with importing():
    import trio

    from fuse_client import native
    from fuse_client.device import BLOCK_FLAG
    from fuse_client.libfuse import find_missing
    from fuse_client.serving import MountSettings, serve_mount
    from fuse_client.supervised import Supervised, new_journal
    from wormfs.client.renewal import show_identity
    from wormfs.core.errors import UnavailableError, WormError
    from wormfs.metrics.report import LogTail
    from wormfs.rpc.memory import collect_rarely, raise_mmap_threshold
    from wormfs.settings.client import ClientConfig, identity_folders, load_client_config
    from wormfs.system.mount_channel import Message
    from wormfs.system.mount_supervisor import end_with_supervisor, fork_supervised
    from wormfs.system.mounts import MountRecord, own_record, read_record, remove_record
    from wormfs.system.service_manager import tell_ready

_log = logging.getLogger("fuse_client")


def main(arguments: Sequence[str] | None = None) -> int:
    """Serve one mount to its end; 0 when everything was written back."""
    parsed = _parser().parse_args(arguments)
    raise_mmap_threshold()
    logging.basicConfig(
        level=parsed.log_level.upper(), format="%(asctime)s %(levelname)s %(name)s: %(message)s"
    )
    logging.getLogger().addHandler(LogTail())
    point = Path(parsed.mountpoint)
    supervised = _supervised(parsed, sys.argv[1:] if arguments is None else arguments)
    ready = _Readiness(parsed.ready_fd, supervised)
    try:
        settings = _settings(parsed, supervised)
        record = own_record(
            point, ",".join(settings.cluster), parsed.log_file, supervised=supervised is not None
        )
    except WormError as error:
        return ready.failed(error)

    def usable() -> None:
        lacks = "; ".join(filter(None, (find_missing(), supervised.settings.warning if supervised else "")))
        if lacks:
            _log.warning("%s: %s", point, lacks)
        (_update if parsed.take_over else MountRecord.write)(
            dataclasses.replace(record, lacks=lacks, is_hard=settings.options.hard)
        )
        collect_rarely()
        if supervised is None:
            tell_ready(f"{point} is mounted")
        else:
            supervised.tell_serving(is_hard=settings.options.hard)
        ready.succeeded()
        _log.info("%s is mounted from %s", point, record.cluster)

    try:
        trio.run(serve_mount, settings, usable, supervised)
    except WormError as error:
        if not ready.told:
            return ready.failed(error)
        _log.error("%s: %s", point, error.message)
        _update(dataclasses.replace(record, error=error.message))
        return error.exit_code
    except BaseException:
        _log.exception("%s: the mount process failed", point)
        failure = WormError(f"internal error; see {parsed.log_file or 'above'}")
        if ready.told:
            _update(dataclasses.replace(record, error=failure.message))
        return ready.failed(failure)
    if _is_current(record):
        remove_record(point)
    return 0


def _settings(parsed: argparse.Namespace, supervised: Supervised | None) -> MountSettings:
    """Load the settings and the machine's identity. Raises WormError."""
    load = partial(load_client_config, cluster=parsed.cluster, config=parsed.config, metrics=parsed.metrics)
    config = supervised.settings.choose(load) if supervised else load()
    is_hard, known = config.is_hard(parsed.hard), supervised.settings.addresses if supervised else ()
    trio.run(_show_identity, dataclasses.replace(config, cluster=(*known, *config.cluster)), is_hard)
    flags = {*parsed.flag}
    if not config.options.access_times:
        flags.add("noatime")  # so that /proc/mounts shows it
    if parsed.syncfs and not parsed.take_over:
        flags.add(BLOCK_FLAG)
    changes_atimes = not parsed.read_only and "noatime" not in flags
    return MountSettings(
        Path(parsed.mountpoint),
        config.cluster,
        dataclasses.replace(config.options, access_times=changes_atimes, hard=is_hard),
        parsed.read_only,
        parsed.share or config.share,
        tuple(flags),
        tuple(identity_folders(config)),
        config.metrics,
    )


async def _show_identity(config: ClientConfig, is_hard: bool) -> None:
    """A hard mount does not wait for the renewal of its certificate: it tries again while it runs."""
    if not is_hard:
        await show_identity(config)
        return
    with trio.move_on_after(config.options.connect_s), suppress(UnavailableError):
        await show_identity(config)


def _update(record: MountRecord) -> None:
    with suppress(OSError):  # a full /run must not end the mount
        if _is_current(record):
            record.write()


def _is_current(record: MountRecord) -> bool:
    """False if this mount was unmounted lazily, and another one has the mount point now."""
    found = read_record(Path(record.point))
    return found is not None and found.supervisor == record.supervisor


def _supervised(parsed: argparse.Namespace, arguments: Sequence[str]) -> Supervised | None:
    """Connect to the supervisor. The first process makes it."""
    if parsed.take_over:
        supervised = Supervised(*parsed.take_over)
    elif parsed.no_supervisor or native.requests is None:
        return None
    elif not hasattr(native.requests, "open_journal"):
        _log.warning("the mount has no supervisor: the compiled extension is out of date; run `make setup`")
        return None
    else:
        try:
            journal = new_journal()
            channel = fork_supervised(journal, arguments, Path(parsed.mountpoint), parsed.ready_fd)
        except OSError as error:
            _log.warning("%s has no supervisor, and will end with this process: %s", parsed.mountpoint, error)
            return None
        supervised = Supervised(channel, journal)
    os.environ.pop("NOTIFY_SOCKET", None)  # systemd listens only to the supervisor
    if parsed.ready_fd is None:  # whoever kills a mount in the foreground knows only the supervisor's id
        end_with_supervisor()
    return supervised


class _Readiness:
    """Reports once whether the mount works: to the parent, or on standard error if there is no parent."""

    def __init__(self, descriptor: int | None, supervised: Supervised | None) -> None:
        self._supervisor = supervised.channel if supervised and supervised.takes_over else None
        self._descriptor = descriptor if self._supervisor is None else None
        self.told = False

    def succeeded(self) -> None:
        self._tell("OK")

    def failed(self, error: WormError) -> int:
        if self._supervisor is not None:
            self._supervisor.send(Message.of_error(error))
        elif self._descriptor is None:
            print(f"wormfs: {error.message}", file=sys.stderr)
        elif not self.told:
            self._tell(f"{type(error).__name__}\t{error.message}")
        return error.exit_code

    def _tell(self, line: str) -> None:
        self.told = True
        if self._descriptor is not None:
            try:
                os.write(self._descriptor, line.encode() + b"\n")
            except BrokenPipeError:
                _log.warning("the parent process is gone and did not read: %s", line)
            os.close(self._descriptor)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m fuse_client", description=__doc__)
    parser.add_argument("mountpoint")
    parser.add_argument("--cluster", metavar="ADDR[,ADDR]")
    parser.add_argument("--config", metavar="FILE", type=Path)
    parser.add_argument("--share", default="")
    parser.add_argument("--metrics", metavar="HOST:PORT")
    parser.add_argument("--read-only", action="store_true")
    parser.add_argument("--flag", action="append", default=[])
    parser.add_argument("--log-level", default="info")
    parser.add_argument("--log-file", default="", help="where this process's output goes, to name it")
    parser.add_argument("--ready-fd", type=int)
    parser.add_argument("--hard", action=argparse.BooleanOptionalAction)
    parser.add_argument("--syncfs", action="store_true")
    parser.add_argument("--no-supervisor", action="store_true")
    parser.add_argument(
        "--take-over", type=int, nargs=3, metavar="FD", help="channel, journal and FUSE device"
    )
    return parser


if __name__ == "__main__":
    sys.exit(main())
