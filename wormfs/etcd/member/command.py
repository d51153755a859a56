"""How a managed etcd member is started: its program, the program's version, its command line."""

import logging
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

import trio

from wormfs.core.errors import ConfigError, UnavailableError
from wormfs.etcd.tls import TlsFiles
from wormfs.settings.node import MetadataConfig, peer_address
from wormfs.system.service_manager import reported_wait

_QUOTA_BYTES = 4 << 30
_REQUEST_BYTES = 8 << 20
# etcd keeps up to the sum of these entries in memory: ours may be hundreds of KiB each. A member that is
# further behind gets the database, which is small.
_SNAPSHOT_ENTRIES, _CATCH_UP_ENTRIES = 1_000, 2_000
_COMPACTED_AT_ONCE = 200
"""Revisions. A member applies nothing while it writes their pages, which are scattered. With etcd's 1,000,
that takes a slow disk longer than the master's lease lasts."""
_SLOW_S = 5.0
ALONE = "--force-new-cluster"
"""Makes a member with data remove all other members. For one start only."""
_OLDEST = (3, 4, 0)
# etcd 3.4 cannot be told to refuse TLS 1.2. This suite of TLS 1.2 needs an RSA key, and ours are on P-256.
# The list does not limit TLS 1.3.
_NO_TLS_12 = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"
# A member killed under load could come back without committed data (etcd's own warning of 2022).
_LOSES_DATA = ((3, 5, 0), (3, 5, 2))
# etcd's issues 19557 and 20793; before 3.5.17 also 18810, a crash when it defragments on a full disk.
_LOSES_PROMOTIONS = ((3, 5, 3), (3, 5, 23))
log = logging.getLogger(__name__)


def find_binary(configured: Path | None) -> Path:
    """The configured program, else etcd on PATH, else the one beside Python's. Raises ConfigError."""
    if configured is not None:
        refusal = ConfigError(f"metadata.binary: {configured} is no program that can be run")
        try:
            configured.stat()
        except OSError as error:  # the cause tells whether it may still appear
            raise refusal from error
        found = shutil.which(configured.absolute())
        if found is None:
            raise refusal
        return Path(found)
    found = shutil.which("etcd") or shutil.which(Path(sys.executable).parent / "etcd")
    if found is None:
        raise ConfigError(
            "there is no etcd on PATH: install it (version 3.5; its own service is not needed), "
            "or name the program in metadata.binary"
        )
    return Path(found).absolute()


async def check_version(binary: Path) -> None:
    """Raises ConfigError for an etcd that is too old, or known to lose data, and for what is no etcd.

    Waits as long as the program takes: at a boot it may have to be read from a busy disk.
    """
    match = re.search(rb"etcd Version: (\d+)\.(\d+)\.(\d+)", await _version_text(binary))
    if match is None:
        raise ConfigError(f"{binary} --version does not answer as etcd does; name etcd in metadata.binary")
    version = tuple(map(int, match.groups()))
    shown = ".".join(map(str, version))
    if version < _OLDEST:
        raise ConfigError(f"{binary} is etcd {shown}; 3.4 or newer is needed")
    if _LOSES_DATA[0] <= version <= _LOSES_DATA[1]:
        raise ConfigError(
            f"{binary} is etcd {shown}, which can lose committed data when it is killed: "
            "use another version (3.5.30 is the tested one), and name it in metadata.binary"
        )
    if _LOSES_PROMOTIONS[0] <= version <= _LOSES_PROMOTIONS[1]:
        log.warning(
            "%s is etcd %s, which may not store the promotion of a new member: name 3.5.24 or newer in "
            "metadata.binary",
            binary,
            shown,
        )


async def _version_text(binary: Path) -> bytes:
    """Raises ConfigError, UnavailableError."""

    async def report_slow() -> None:
        await trio.sleep(_SLOW_S)
        with reported_wait("for etcd", log) as report:
            report(f"`{binary} --version` has not answered within {_SLOW_S:g} s")
            await trio.sleep_forever()

    ended: subprocess.CompletedProcess[bytes] | OSError
    async with trio.open_nursery() as nursery:
        nursery.start_soon(report_slow)
        try:
            ended = await trio.run_process(
                [binary, "--version"],
                capture_stdout=True,
                stderr=subprocess.DEVNULL,
                check=False,
                env=environment(os.environ),
            )
        except OSError as error:  # raised below: the nursery would wrap it
            ended = error
        nursery.cancel_scope.cancel()
    if isinstance(ended, OSError):
        raise ConfigError(f"{binary} cannot be run: {ended.strerror}") from ended
    if ended.returncode < 0:  # as after a read error, or for lack of memory
        raise UnavailableError(f"`{binary} --version` was ended by signal {-ended.returncode}")
    return ended.stdout


def check_files(metadata: MetadataConfig) -> None:
    """Raises ConfigError for a certificate or key that cannot be read."""
    for name in ("ca_file", "cert_file", "key_file"):
        path: Path | None = getattr(metadata, name)
        try:
            if path is not None:
                path.read_bytes()
        except OSError as error:
            raise ConfigError(f"metadata.{name}: {path} cannot be read: {error.strerror}") from error


def environment(ours: Mapping[str, str]) -> dict[str, str]:
    """Our variables without those that change etcd's settings, name a proxy, or let it report to systemd."""
    return {
        name: value
        for name, value in ours.items()
        if not name.startswith("ETCD_") and not name.lower().endswith("_proxy") and name != "NOTIFY_SOCKET"
    }


def member_environment(ours: Mapping[str, str]) -> dict[str, str]:
    """As `environment`, with settings that some versions would refuse as arguments. They keep their own."""
    return environment(ours) | {
        "ETCD_EXPERIMENTAL_COMPACTION_BATCH_LIMIT": str(_COMPACTED_AT_ONCE),
        "ETCD_EXPERIMENTAL_SNAPSHOT_CATCHUP_ENTRIES": str(_CATCH_UP_ENTRIES),
    }


def data_argument(data: Path) -> str:
    """The argument that identifies the member among running processes."""
    return f"--data-dir={data}"


def url(address: str, tls: TlsFiles | None) -> str:
    """The URL of a member's address."""
    return f"{'https' if tls else 'http'}://{address}"


def command(
    metadata: MetadataConfig,
    binary: Path,
    data: Path,
    tls: TlsFiles | None,
    *,
    token: str,
    state: str,
    cluster: Sequence[tuple[str, str]],
) -> list[str]:
    """The command line of the member; `token` is the cluster's name.

    `state` is etcd's --initial-cluster-state, `cluster` its --initial-cluster: (name, peer URL) pairs.
    """
    arguments = [
        str(binary),
        f"--name={metadata.member}",
        data_argument(data),
        f"--listen-client-urls={url(_bound(metadata.member), tls)}",
        f"--advertise-client-urls={url(metadata.member, tls)}",
        f"--listen-peer-urls={url(_bound(peer_address(metadata.member)), tls)}",
        f"--initial-advertise-peer-urls={url(peer_address(metadata.member), tls)}",
        f"--initial-cluster={','.join(f'{name}={peer}' for name, peer in cluster)}",
        f"--initial-cluster-token=wormfs-{token}",
        f"--initial-cluster-state={state}",
        "--auto-compaction-retention=0",  # the metadata log compacts itself
        f"--quota-backend-bytes={_QUOTA_BYTES}",
        f"--max-request-bytes={_REQUEST_BYTES}",
        f"--snapshot-count={_SNAPSHOT_ENTRIES}",
        # Writes are durable in etcd's log, which a start replays. Its database syncs twice for each batch.
        "--backend-batch-interval=1s",
        "--max-wals=2",  # of 64 MB each; etcd keeps those that its last snapshot needs in any case
        "--pre-vote=true",  # a member that comes back does not unseat a working leader
        "--logger=zap",
        "--log-outputs=stderr",
    ]
    return arguments + (_tls_arguments(tls) if tls else [])


def _tls_arguments(tls: TlsFiles) -> list[str]:
    assert tls.cert_file is not None
    assert tls.key_file is not None
    arguments = []
    for role in ("", "peer-"):
        arguments += [
            f"--{role}trusted-ca-file={tls.ca_file.absolute()}",
            f"--{role}cert-file={tls.cert_file.absolute()}",
            f"--{role}key-file={tls.key_file.absolute()}",
            f"--{role}client-cert-auth=true",
        ]
    if tls.server_name:  # of the cluster's CA, which certifies the machines of users too
        arguments += [
            f"--client-cert-allowed-hostname={tls.server_name}",
            f"--peer-cert-allowed-hostname={tls.server_name}",
            f"--cipher-suites={_NO_TLS_12}",
            "--enable-grpc-gateway=false",  # nobody uses it, and such a certificate keeps it from connecting
        ]
    return arguments


def _bound(address: str) -> str:
    """etcd binds addresses, not names; a name's server listens on all of its addresses."""
    host, _, port = address.rpartition(":")
    is_address = host == "localhost" or host.startswith("[") or re.fullmatch(r"[\d.]+", host)
    return address if is_address else f"0.0.0.0:{port}"
