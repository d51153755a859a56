"""`python -m fuse_client`: the process behind one mount. `wormfs mount` starts it.

With --ready-fd the process reports to its parent whether the mount works. It writes one line to that
descriptor: `OK`, or an error's class name, a tab and the message. Then it runs on alone; its output is a log
file.
"""

import argparse
import dataclasses
import logging
import os
import sys
from collections.abc import Sequence
from pathlib import Path

from wormfs.system.importing import importing

with importing():
    import trio

    from fuse_client.libfuse import find_missing
    from fuse_client.serving import MountSettings, serve_mount
    from wormfs.client.renewal import show_identity
    from wormfs.core.errors import WormError
    from wormfs.metrics.report import LogTail
    from wormfs.rpc.memory import collect_rarely, raise_mmap_threshold
    from wormfs.settings.client import identity_folders, load_client_config
    from wormfs.system.mounts import own_record, remove_record
    from wormfs.system.service_manager import tell_ready

_log = logging.getLogger("fuse_client")


def main(arguments: Sequence[str] | None = None) -> int:
    """Serve one mount to its end; 0 when everything was written back."""
    parsed = _parser().parse_args(arguments)
    ready = _Readiness(parsed.ready_fd)
    raise_mmap_threshold()
    logging.basicConfig(
        level=parsed.log_level.upper(), format="%(asctime)s %(levelname)s %(name)s: %(message)s"
    )
    logging.getLogger().addHandler(LogTail())
    point = Path(parsed.mountpoint)
    try:
        config = load_client_config(cluster=parsed.cluster, config=parsed.config, metrics=parsed.metrics)
        trio.run(show_identity, config)
        options, flags = config.options, {*parsed.flag}
        if not options.access_times:
            flags.add("noatime")  # so that /proc/mounts shows it
        changes_atimes = not parsed.read_only and "noatime" not in flags
        options = dataclasses.replace(options, access_times=changes_atimes)
        settings = MountSettings(
            point,
            config.cluster,
            options,
            parsed.read_only,
            parsed.share or config.share,
            tuple(flags),
            tuple(identity_folders(config)),
            config.metrics,
        )
        record = own_record(point, ",".join(config.cluster), parsed.log_file)
    except WormError as error:
        return ready.failed(error)

    def usable() -> None:
        lacks = find_missing()
        if lacks:
            _log.warning("%s: %s", point, lacks)
        dataclasses.replace(record, lacks=lacks).write()
        collect_rarely()
        ready.succeeded()
        tell_ready(f"{point} is mounted")
        _log.info("%s is mounted from %s", point, record.cluster)

    try:
        trio.run(serve_mount, settings, usable)
    except WormError as error:
        if not ready.told:
            return ready.failed(error)
        _log.error("%s: %s", point, error.message)
        dataclasses.replace(record, error=error.message).write()
        return error.exit_code
    except BaseException:
        _log.exception("%s: the mount process failed", point)
        failure = WormError(f"internal error; see {parsed.log_file or 'above'}")
        if ready.told:
            dataclasses.replace(record, error=failure.message).write()
        return ready.failed(failure)
    remove_record(point)
    return 0


class _Readiness:
    """Reports once whether the mount works: to the parent, or on standard error if there is no parent."""

    def __init__(self, descriptor: int | None) -> None:
        self._descriptor = descriptor
        self.told = False

    def succeeded(self) -> None:
        self._tell("OK")

    def failed(self, error: WormError) -> int:
        if self._descriptor is None:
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
    return parser


if __name__ == "__main__":
    sys.exit(main())
