"""What a node did while its clock was wrong must not hurt when the clock is right again."""

import datetime
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio
import trio.testing
from cryptography import x509

from tests.unit.master.trash_world import DAY_S, ROOT, with_trash
from tests.unit.node.one_node import one_node
from tests.unit.security.machines import shake_hands
from tests.unit.workers.mirror_world import mirrored
from wormfs.core.account_changes import decide_add_account
from wormfs.core.auth.access import Link, Principal
from wormfs.core.auth.accounts import Account
from wormfs.core.auth.identities import Identity, Kind, user_uri
from wormfs.core.auth.rights import Rights
from wormfs.core.auth.tokens import Token
from wormfs.core.events import JobSet, PeerSet, XattrSet
from wormfs.core.model.jobs import Job, JobKind, JobState
from wormfs.core.model.mirrors import MirrorPeer
from wormfs.core.objects.records import DOCUMENT_XATTRS
from wormfs.core.state import Decision
from wormfs.etcd.member.certificate import certify
from wormfs.node.admin import accounts
from wormfs.node.admin.enrollment import MetadataRecords
from wormfs.node.admin.own_account import add_own_link
from wormfs.node.trust import maintenance
from wormfs.node.trust.maintenance import IdentityMaintenance
from wormfs.rpc.v1.access_pb2 import ROLE_VIEWER
from wormfs.rpc.v1.accounts_pb2 import CreateKeyRequest, LinkRecord
from wormfs.security.ca import CertificateAuthority
from wormfs.security.clock_jump import deletions_held_until_s
from wormfs.security.credentials import TlsCredentials, use
from wormfs.security.offline import give_identity
from wormfs.settings.node import MetadataConfig, NodeConfig
from wormfs.workers import routine
from wormfs.workers.jobs import Jobs
from wormfs.workers.lifecycle import Lifecycle

NOW = datetime.datetime.now(datetime.UTC)
YEAR = datetime.timedelta(days=365)
MEMBER = MetadataConfig(
    engine="etcd", managed=True, member="127.0.0.1:2379", endpoints=("127.0.0.1:2379",), folder=Path("/etcd")
)


@pytest.fixture(autouse=True)
def no_identity_afterwards() -> Iterator[None]:
    yield
    use(None)


def be_node(folder: Path, *, formed: datetime.datetime, certified: datetime.datetime) -> TlsCredentials:
    identity = Identity("c", Kind.NODE, "one")
    own = give_identity(
        folder, CertificateAuthority.form("c", formed), identity, certified, may_be_master=True
    )
    use(own)
    return own


async def look_after_identity(folder: Path, for_s: float) -> None:
    with trio.move_on_after(for_s):
        await IdentityMaintenance(NodeConfig(disks=(folder / "disk",), name="one")).run(lambda: "")


def is_valid_now(certificate: x509.Certificate) -> bool:
    return certificate.not_valid_before_utc < NOW < certificate.not_valid_after_utc


@pytest.mark.parametrize("jump", [YEAR, -YEAR, datetime.timedelta(hours=3)])
async def test_a_certificate_made_under_a_wrong_clock_is_replaced_within_seconds(
    tmp_path: Path, jump: datetime.timedelta, autojump_clock: trio.testing.MockClock
) -> None:
    own = be_node(tmp_path, formed=NOW - 2 * YEAR, certified=NOW + jump)
    await look_after_identity(tmp_path, 3)
    assert is_valid_now(own.certificate)


async def test_a_node_renews_an_expired_ca_and_then_doubts_its_date_for_a_week(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    own = be_node(tmp_path, formed=NOW - 20 * YEAR, certified=NOW - 20 * YEAR)
    before = own.trusted()
    assert deletions_held_until_s(NOW.timestamp())
    await look_after_identity(tmp_path, 3)
    shake_hands(own, own.client_context())
    use(own := TlsCredentials(tmp_path))
    assert own.trusted() == before
    doubted = [bool(deletions_held_until_s(time.time() + days * 86400)) for days in (-20 * 365, 0, 6, 8)]
    assert doubted == [False, True, True, False]


async def look_at_time(folder: Path, monkeypatch: pytest.MonkeyPatch, now: datetime.datetime) -> float:
    """Start the node under this clock. Returns for how many days it deletes nothing by age."""

    class Clock(datetime.datetime):
        @classmethod
        def now(cls, tz=None):
            return now

    monkeypatch.setattr(maintenance, "datetime", SimpleNamespace(datetime=Clock, UTC=datetime.UTC))
    use(TlsCredentials(folder))
    await IdentityMaintenance(NodeConfig(disks=(folder / "disk",), name="one")).wait_usable()
    return round(max(0, deletions_held_until_s(now.timestamp()) - now.timestamp()) / DAY_S)


@pytest.mark.parametrize(
    "steps",
    [
        pytest.param([(7300, 7), (7299.99, 7), (7301, 6), (7308, 0)], id="each boot has the same wrong date"),
        pytest.param([(7300, 7), (14600, 7), (3650, 7), (3658, 0)], id="one wrong date after another"),
        pytest.param([(7300, 7), (1, 0), (60, 0), (120, 0)], id="the clock is set right"),
    ],
)
async def test_the_doubt_lasts_while_the_clock_goes_back_to_another_wrong_date(
    tmp_path, monkeypatch, autojump_clock, steps
):
    be_node(tmp_path, formed=NOW, certified=NOW)
    for day, days_left in steps:
        assert await look_at_time(tmp_path, monkeypatch, NOW + datetime.timedelta(days=day)) == days_left


async def test_lifecycle_rules_wait_while_the_date_is_in_doubt(tmp_path, monkeypatch):
    rule = "<Rule><Status>Enabled</Status><Filter/><Expiration><Days>365</Days></Expiration></Rule>"
    document = f"<LifecycleConfiguration>{rule}</LifecycleConfiguration>".encode()
    async with with_trash(tmp_path, monkeypatch, keep_s=0) as t:
        t.machine.change(
            lambda _: Decision((XattrSet(t.world.photos, DOCUMENT_XATTRS["lifecycle"], document),))
        )
        t.wait(20 * 365 * DAY_S)
        be_node(tmp_path / "security", formed=NOW, certified=NOW)
        await Lifecycle(t.machine, t.master, DAY_S)._round()
        use(None)
        assert await t.exists(t.world.inside)
        await Lifecycle(t.machine, t.master, DAY_S)._round()
        assert not await t.exists(t.world.inside)


async def test_keys_links_and_tokens_are_kept_while_the_date_is_in_doubt(tmp_path, monkeypatch):
    async with with_trash(tmp_path, monkeypatch, keep_s=0) as t:
        anna = Account("anna", "a hash", made_ns=5)
        t.machine.change(lambda state: decide_add_account(state, anna, Rights(anna.identity)))
        person, records = Principal("a test", user_uri("anna"), link=Link.TLS), MetadataRecords(t.machine)
        monkeypatch.setattr(accounts, "wait_known", AsyncMock())

        async def make_one_of_each(name):
            now_ns = t.machine.now_ns()
            until_ns = now_ns + DAY_S * 10**9
            key = CreateKeyRequest(name=f"anna/{name}", valid_s=DAY_S, role=ROLE_VIEWER)
            await accounts.create_key(t.cluster, ROOT, key)
            await add_own_link(t.cluster, person, LinkRecord(until_ns=until_ns))
            await records.keep([Token(name, "", Kind.NODE, now_ns, until_ns)])
            links = t.machine.read(lambda state: state.accounts.links())
            return len(t.machine.cluster.access.api_keys), len(links), len(records.tokens())

        assert await make_one_of_each("first") == (1, 1, 1)
        t.wait(20 * 365 * DAY_S)
        be_node(tmp_path / "security", formed=NOW, certified=NOW)
        assert await make_one_of_each("second") == (2, 2, 2)
        use(None)
        assert await make_one_of_each("third") == (2, 2, 2)


async def test_a_token_for_a_mirror_is_kept_while_the_date_is_in_doubt(tmp_path):
    async with mirrored(tmp_path) as it:
        waiting = MirrorPeer("waiting", b"", until_ns=1)
        it.site.log(PeerSet(waiting))
        be_node(tmp_path / "security", formed=NOW - YEAR, certified=NOW - YEAR)
        it.keeper._look_at_peer(waiting, 0)
        use(None)
        assert "waiting" in it.site.mirrors.peers
        it.keeper._look_at_peer(waiting, 0)
        assert "waiting" not in it.site.mirrors.peers


async def test_a_node_keeps_its_certificate_if_its_clock_is_before_the_life_of_the_authority(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, autojump_clock: trio.testing.MockClock
) -> None:
    own = be_node(tmp_path, formed=NOW + YEAR, certified=NOW + YEAR)
    before = own.identity_pem
    await look_after_identity(tmp_path, 100)
    assert own.identity_pem == before
    assert "set the clock" in caplog.text


def test_a_member_of_etcd_gets_rid_of_a_certificate_from_the_future(tmp_path: Path) -> None:
    be_node(tmp_path / "node", formed=NOW, certified=NOW)
    assert certify(MEMBER, tmp_path, NOW + YEAR, first=True)
    assert certify(MEMBER, tmp_path, NOW, first=False)
    for wrong in (NOW - YEAR, NOW + 20 * YEAR):
        assert not certify(MEMBER, tmp_path, wrong, first=False)
    assert is_valid_now(x509.load_pem_x509_certificate((tmp_path / "member.pem").read_bytes()))


async def test_a_scrub_that_is_dated_years_ahead_does_not_put_the_next_ones_off(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(routine, "LOOK_S", 0.01)
    async with one_node(tmp_path) as world:
        ahead = Job(1, JobKind.SCRUB, state=JobState.DONE, deep=True, began_ns=2 * world.machine.now_ns())
        world.machine.change(lambda _: Decision((JobSet(ahead),)))
        jobs = Jobs(world.machine, world.nodes, world.links, world.repair())
        with trio.move_on_after(0.2):
            await routine.Routine(world.machine, world.nodes, jobs, 1e-9).run()
        assert [job.kind for job in world.machine.jobs() if job.runs] == [JobKind.SCRUB]
