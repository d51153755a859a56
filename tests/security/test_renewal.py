"""A machine that was off for a year is let in for a new certificate, and for nothing else."""

import argparse
import datetime
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import trio
import yaml

from tests.security.closed_node import DAY, ClosedNode, closed_node
from tests.support.clusters.harness import run, run_well, wait_until
from tests.support.waiting import until
from wormfs.cli.connection import target_of
from wormfs.client import renewal
from wormfs.client.joining import Joiner, join
from wormfs.core.auth.identities import Kind
from wormfs.core.auth.tokens import JoinToken, parse_token
from wormfs.core.errors import NotPermittedError, UnavailableError
from wormfs.security.ca import CertificateAuthority, is_issued_by
from wormfs.security.credentials import TlsCredentials, use

pytestmark = [pytest.mark.cluster]
YEAR = datetime.timedelta(days=365)


@pytest.fixture(scope="module")
def node(short_folder: Callable[[], Path]) -> Iterator[ClosedNode]:
    """A closed cluster."""
    with closed_node(short_folder() / "c") as made:
        yield made


def config_of(node: ClosedNode, machine: TlsCredentials) -> Path:
    """A client.yaml of the machine."""
    file = machine.folder.with_suffix(".yaml")
    file.write_text(yaml.safe_dump({"cluster": [node.streams], "identity": str(machine.folder)}))
    return file


def test_a_machine_that_was_off_for_a_year_gets_a_new_certificate(node: ClosedNode) -> None:
    laptop = node.machine(Kind.CLIENT, "laptop", made=YEAR)
    before = laptop.certificate
    assert run("status", "--config", config_of(node, laptop)).returncode in (0, 4)
    laptop.reload()
    assert laptop.identity.short == "client/laptop"
    assert laptop.certificate.not_valid_after_utc - before.not_valid_after_utc > YEAR
    assert laptop.certificate.public_key() != before.public_key()


def test_an_expired_certificate_of_another_authority_is_refused(node: ClosedNode) -> None:
    now = datetime.datetime.now(datetime.UTC)
    stranger = node.machine(
        Kind.CLIENT, "stranger", made=YEAR, authority=CertificateAuthority.form("x", now - 2 * YEAR)
    )
    done = run("status", "--config", config_of(node, stranger))
    assert (done.returncode, done.stdout) == (1, "")
    assert "no CA of this cluster has issued the certificate: join with a token" in done.stderr


@pytest.mark.parametrize(("days", "check_s"), [(40, 0.01), (200, 3600)], ids=["due", "expired"])
async def test_a_running_process_renews_its_certificate(
    node: ClosedNode, monkeypatch: pytest.MonkeyPatch, days: int, check_s: float
) -> None:
    mount = node.machine(Kind.CLIENT, f"mount-{days}", made=days * DAY, valid=100 * DAY)
    before = mount.certificate
    monkeypatch.setattr(renewal, "CHECK_S", check_s)
    use(mount)
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(renewal.keep_renewed, lambda: [node.streams])
            await until(lambda: mount.certificate != before, "the certificate is renewed", timeout_s=30)
            nursery.cancel_scope.cancel()
    finally:
        use(None)
    assert mount.certificate.not_valid_after_utc > before.not_valid_after_utc


def test_who_was_shut_out_needs_a_new_token(node: ClosedNode, tmp_path: Path) -> None:
    def make_token() -> JoinToken:
        return parse_token(run_well("token", "create", "--cluster", node.local).split()[0])

    def use_token(token: JoinToken) -> TlsCredentials:
        return trio.run(join, Joiner(token, Kind.CLIENT, "thief"), [node.streams], tmp_path)

    token = make_token()
    thief = use_token(token)
    assert use_token(token).identity == thief.identity  # a reply may be lost
    run_well("security", "revoke", "client/thief", "--cluster", node.local)
    for attempt in (lambda: use_token(token), lambda: trio.run(renewal.renew, thief, [node.streams])):
        with pytest.raises(NotPermittedError, match="client/thief was shut out"):
            attempt()
    assert run("status", "--config", config_of(node, thief)).returncode == 1
    run_well("status", "--config", config_of(node, use_token(make_token())))


def test_the_authority_is_replaced_without_a_pause(node: ClosedNode) -> None:
    awake, asleep = (node.machine(Kind.CLIENT, name) for name in ("awake", "asleep"))
    run_well("security", "rotate", "--cluster", node.local)
    # Else a restart at this moment would replace the only copy of the new key by the old one.
    assert len(TlsCredentials(node.folder / "security").trusted()) == 2
    for machine in (awake, asleep):
        run_well("status", "--config", config_of(node, machine))
    server = TlsCredentials(node.folder / "security")

    def is_over(authorities: int) -> bool:
        server.reload()
        return len(server.trusted()) == authorities and is_issued_by(server.certificate, server.trusted()[0])

    wait_until(lambda: is_over(2), "the node has a certificate of the new CA")
    run_well("status", "--config", config_of(node, asleep))  # it trusts the old authority alone
    trio.run(renewal.renew, awake, [node.streams])
    assert awake.trusted() == server.trusted()
    assert "still trusted" in run_well("security", "status", "--cluster", node.local)

    run_well("security", "rotate", "--drop-old", "--cluster", node.local)
    wait_until(lambda: is_over(1), "the node trusts only the new CA")
    run_well("status", "--config", config_of(node, awake))
    assert run("status", "--config", config_of(node, asleep)).returncode not in (0, 4)


def test_a_wait_for_the_servers_covers_the_renewal(node: ClosedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    laptop = node.machine(Kind.CLIENT, "laptop", made=YEAR)
    arguments = argparse.Namespace(cluster=None, config=config_of(node, laptop))
    before, renew, attempts = laptop.certificate, renewal.renew, []

    async def off_twice(credentials: TlsCredentials, addresses: list[str]) -> None:
        attempts.append(addresses)
        await renew(credentials, addresses if len(attempts) > 2 else [])

    monkeypatch.setattr(renewal, "renew", off_twice)
    try:
        with pytest.raises(UnavailableError):
            target_of(arguments)
        target_of(arguments, wait_s=60)
    finally:
        use(None)
    laptop.reload()
    assert laptop.certificate.not_valid_after_utc - before.not_valid_after_utc > YEAR
