"""Runs `wormfs-node`: reads the configuration, runs one node, and returns an exit code."""

import argparse
import datetime
import errno
import logging
import os
import signal
import ssl
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from functools import partial

import trio

from wormfs.cli.secrets import take_secret
from wormfs.core.auth.identities import Kind
from wormfs.core.auth.tokens import is_token
from wormfs.core.errors import ConfigError, WormError, leaves
from wormfs.daemon.logging import set_up_logging
from wormfs.daemon.user import become_node_user
from wormfs.etcd.client import check_options
from wormfs.hosting.extension import HostingExtension
from wormfs.hosting.network.announcing import announce_server
from wormfs.node.chunks.disks import DiskList, NodeDisks
from wormfs.node.listening import refuse_shared_address
from wormfs.node.membership.own_member import etcd_options
from wormfs.node.node import run_node
from wormfs.node.trust.lost_ca import replace_lost_ca
from wormfs.rpc.local_identity import as_node
from wormfs.rpc.memory import collect_rarely, raise_mmap_threshold
from wormfs.rpc.native_link import use_threads
from wormfs.security.credentials import find_identity
from wormfs.settings.loader import Override
from wormfs.settings.node import ENVIRONMENT_PREFIX, NodeConfig, load_node_config
from wormfs.store.late_mounts import wait_mounted
from wormfs.system.service_manager import READY_S, ready_at_latest

_WRONG_FILE = {
    errno.EACCES,
    errno.EPERM,
    errno.EISDIR,
    errno.ENOTDIR,
    errno.EEXIST,
    errno.ELOOP,
    errno.ENAMETOOLONG,
    errno.ENOEXEC,
}
"""Errors that last until somebody changes a path or a permission."""
log = logging.getLogger(__name__)


def run(parsed: argparse.Namespace, flags: Mapping[str, str]) -> int:
    """Run the node, or the action that the options name; returns the exit code.

    `flags`: options that each set one setting, and the setting's path.
    """
    is_starting = False
    try:
        load = _loader(parsed, flags)
        config = load()
        refuse_shared_address(config)
        if parsed.check or parsed.forget_missing_disks or parsed.new_ca:
            _act(parsed, config)
        else:
            is_starting = True
            _start(config, load)
    except BaseException as error:  # users never see a traceback
        return _report(error, is_starting=is_starting)
    return 0


def _act(parsed: argparse.Namespace, config: NodeConfig) -> None:
    become_node_user(config, take_folders=not parsed.check)
    if parsed.check:
        _check(config)
        print("the configuration is right")
    elif parsed.forget_missing_disks:
        _forget_missing(config)
    else:
        _replace_ca(config)


def _start(config: NodeConfig, load: Callable[[], NodeConfig]) -> None:
    """Run the node until a signal stops it."""
    set_up_logging(config.log.level, as_json=config.log.json, node=config.name)
    with ready_at_latest(READY_S):
        # The owner of `home` decides as which user the node runs.
        if not trio.run(_until_signal, partial(wait_mounted, config.home, config.security_folder)):
            return
        listed = DiskList(config, load)  # first: it notes whether `home` is mounted
        become_node_user(config, take_folders=True)
        raise_mmap_threshold()
        collect_rarely()
        if problem := config.alerts.mute_problem():
            log.warning("%s; the node ignores that", problem)
        _make_socket_folder(config)
        with as_node([f"unix:{config.unix_socket.absolute()}"] if config.unix_socket else []):
            trio.run(_until_signal, partial(_serve, config, listed))


def _loader(parsed: argparse.Namespace, flags: Mapping[str, str]) -> Callable[[], NodeConfig]:
    token = _take_token(parsed)
    overrides = [
        Override(tuple(path.split(".")), value, flag)
        for flag, path in flags.items()
        if (value := getattr(parsed, path)) is not None
    ]
    if token:
        overrides.append(Override(("join_token",), token, "--join"))
    if parsed.disk:
        overrides.append(Override(("disks",), parsed.disk, "--disk"))
        overrides.append(Override(("mounted_disks",), False, "--disk"))  # the folder was named on purpose
    if parsed.log_json:
        overrides.append(Override(("log", "json"), True, "--log-json"))
    for text in parsed.set:
        key, equals, value = text.partition("=")
        if not equals:
            raise ConfigError(f"--set {text}: expected KEY=VALUE, as policy.k=4")
        overrides.append(Override(tuple(key.strip().split(".")), value, f"--set {key}"))
    anything = parsed.config or overrides or any(name.startswith(ENVIRONMENT_PREFIX) for name in os.environ)
    if not anything:
        raise ConfigError("nothing says what to serve: give --config FILE or --disk DIR (see --help)")
    return partial(load_node_config, parsed.config, overrides=overrides)


def _take_token(parsed: argparse.Namespace) -> str:
    """Take the join token out of `--join`, which also names addresses, and out of the list of processes."""
    given = (parsed.join or "").split(",")
    token: str = next((each for each in given if each == "-" or is_token(each)), "")
    if not token:
        return ""
    parsed.join = ",".join(each for each in given if each != token) or None
    return take_secret(token, "join token")


def _check(config: NodeConfig) -> None:
    """Check what a node only warns of, and the other files that it reads at its start. Raises ConfigError."""
    if problem := config.alerts.mute_problem():
        raise ConfigError(problem)
    config.oidc.check_files()
    if config.metadata.engine == "etcd":
        check_options(etcd_options(config))
    found = find_identity([config.security_folder] if config.security_folder else [])
    may_be_hosted = found.identity.kind is Kind.HOST if found else bool(config.join_token)
    if not may_be_hosted:
        config.check_advertised()
    # Only warnings: a file is often checked before the disks are mounted, or on another machine.
    for problem in NodeDisks(config).check():
        print(f"wormfs-node: warning: disks: {problem}", file=sys.stderr)
    for folder in config.metadata.fast_folders:
        if not os.path.isdir(folder):  # Path.is_dir raises without permission
            print(
                f"wormfs-node: warning: metadata.fast_disks: {folder} is not a folder that the node can "
                "reach: make it, mount its disk, or check the permissions above it",
                file=sys.stderr,
            )


def _replace_ca(config: NodeConfig) -> None:
    made = replace_lost_ca(config, datetime.datetime.now(datetime.UTC))
    print(
        f"cluster {made.identity.cluster_id} has a new CA: start this node, and let all others join "
        "again with tokens of `wormfs token create`"
    )


def _forget_missing(config: NodeConfig) -> None:
    forgotten = NodeDisks(config).forget_missing()
    for disk in forgotten:
        print(f"forgotten: the disk of cluster {disk.cluster_id} at {disk.path}")
    if not forgotten:
        print("no disk is missing that this node remembers")


def _make_socket_folder(config: NodeConfig) -> None:
    """Make the socket's folder: one such as /run/wormfs is lost at each boot. Raises ConfigError."""
    if config.unix_socket is None:
        return
    try:
        config.unix_socket.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    except OSError as error:
        raise ConfigError(f"unix_socket: cannot make {config.unix_socket.parent}: {error.strerror}") from None


async def _serve(config: NodeConfig, listed: DiskList) -> None:
    use_threads(config.link_threads)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(announce_server, config)  # not in run_node, which the simulator runs, too
        await run_node(config, HostingExtension(), listed)


async def _until_signal(work: Callable[[], Awaitable[None]]) -> bool:
    """False if SIGTERM or SIGINT has cancelled the work."""
    stop = trio.CancelScope()
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_stop_on_signal, signals, stop)
            with stop:
                await work()
            nursery.cancel_scope.cancel()
    return not stop.cancel_called


async def _stop_on_signal(signals: AsyncIterator[int], stop: trio.CancelScope) -> None:
    async for number in signals:
        if stop.cancel_called:
            log.warning("second signal: ending at once")
            os._exit(1)
        log.info("%s: stopping", signal.Signals(number).name)
        stop.cancel()


def _report(error: BaseException, *, is_starting: bool) -> int:
    """Print the first error; returns the exit code. `is_starting`: the configuration was accepted."""
    leaf = leaves(error)[0]
    if isinstance(leaf, SystemExit):
        raise leaf
    if isinstance(leaf, KeyboardInterrupt):
        return 128 + signal.SIGINT
    if isinstance(leaf, WormError):
        for line in leaf.message.splitlines() or [type(leaf).__name__]:
            print(f"wormfs-node: {line}", file=sys.stderr)
        may_pass = leaf.exit_code == ConfigError.exit_code and _may_pass(leaf, is_starting=is_starting)
        return WormError.exit_code if may_pass else leaf.exit_code
    if isinstance(leaf, OSError) and leaf.filename is not None:
        print(f"wormfs-node: {leaf.filename}: {leaf.strerror}", file=sys.stderr)
        return 1
    log.error("internal error", exc_info=error)
    text = " ".join(str(leaf).split())
    print(f"wormfs-node: internal error, please report it: {type(leaf).__name__}: {text}", file=sys.stderr)
    return 1


def _may_pass(error: BaseException | None, *, is_starting: bool) -> bool:
    """Whether the machine has caused an error, and not a setting. systemd never restarts after exit code 2.

    A file that a setting names may appear later, unlike the configuration itself.
    """
    while error is not None and not isinstance(error, OSError):
        error = error.__cause__ or error.__context__
    if isinstance(error, FileNotFoundError):
        return is_starting
    return error is not None and not isinstance(error, ssl.SSLError) and error.errno not in _WRONG_FILE
