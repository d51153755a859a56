"""A client that was stopped until its session ended gets an error only for changes that are lost."""

import os

import pytest

from tests.support.waiting import until
from tests.unit.client.masters import masters  # noqa: F401 (conftest.py chooses the clock by this name)
from tests.unit.client.test_delegated_operations import contents, holding, mkdir, write
from wormfs.client.master import delegated_commands
from wormfs.core.errors import DataLossError
from wormfs.core.model.records import StripePlace
from wormfs.metadata.state import sessions

pytestmark = pytest.mark.timeout(60)
FILES = {b"%d" % number: bytes([number]) * 100 for number in range(100)}


@pytest.fixture(autouse=True)
def without_confirmations(monkeypatch):
    """A client has its commands confirmed only when a test asks for that."""
    monkeypatch.setattr(delegated_commands, "LINGER_S", 3600)
    monkeypatch.setattr(delegated_commands, "UNCONFIRMED_MAX_S", 3600)


async def write_and_stop(site):
    """The master gets the commands, and then ends the session as after a long silence."""
    for name, data in FILES.items():
        await write(site.fs, site.folder, name, data)
    service, session = site.made.service, site.fs.session.session_id
    last = site.fs.session.delegated.next_operation - 1
    await until(
        lambda: (
            last in service.delegated_queues.operations(session)
            or site.made.machine.read(lambda state: state.sessions.reply(session, last))
        ),
        "the master has all commands",
    )
    assert site.fs.session.delegated.unconfirmed_count
    service.sessions.end(session)


@pytest.mark.parametrize("master_changes", [False, True])
async def test_changes_that_the_master_has_performed_are_not_reported_as_lost(tmp_path, master_changes):
    async with holding(tmp_path) as site:
        await write_and_stop(site)
        if master_changes:
            site.made.cut_off(0)
            await site.made.lead(1)
        await site.fs.sync()
        assert await contents(site.other, site.folder) == FILES


async def test_a_new_file_that_is_still_open_keeps_its_dirty_data(tmp_path):
    async with holding(tmp_path) as site:
        _, handle = await site.fs.create(site.folder, b"open", 0o644, 0, 0, os.O_WRONLY)
        await site.fs.write(handle, 0, b"dirty")
        await write_and_stop(site)
        await site.fs.session.confirm_delegated()  # it learns of the end, as from its clock after a real stop
        await site.fs.fsync(handle)
        assert await contents(site.other, site.folder) == FILES | {b"open": b"dirty"}


async def test_only_the_changes_that_came_too_late_are_lost(tmp_path, caplog):
    async with holding(tmp_path) as site:
        await write_and_stop(site)
        await mkdir(site.fs, site.folder, b"late")
        with pytest.raises(DataLossError):
            await site.fs.sync()
        (lost,) = [each for each in caplog.messages if each.startswith("not confirmed")]
        assert "'late'" in lost
        assert await contents(site.other, site.folder) == FILES


async def test_a_change_with_a_stripe_that_is_not_durable_counts_as_lost(tmp_path, monkeypatch):
    async with holding(tmp_path) as site:
        weak = [StripePlace(await write(site.fs, site.folder, b"weak", b"x"), 0, 1)]
        await write_and_stop(site)
        with monkeypatch.context() as patched:
            patched.setattr(site.made.service.delegated_queues.unflushed, "not_durable", weak.copy)
            await site.fs.session.confirm_delegated()
        with pytest.raises(DataLossError):
            await site.fs.sync()


async def test_the_replies_of_the_sessions_that_ended_first_are_forgotten(tmp_path, monkeypatch):
    monkeypatch.setattr(sessions, "ENDED_MAX", 1)
    async with holding(tmp_path) as site:
        first, second = site.fs.session.session_id, site.other.session.session_id
        await mkdir(site.other, 1, b"other")
        site.made.service.sessions.end(second)
        assert site.made.machine.read(lambda state: state.sessions.replies(second))
        await write_and_stop(site)
        kept = site.made.machine.read(
            lambda state: [state.sessions.replies(each) for each in (first, second)]
        )
        assert list(map(bool, kept)) == [True, False]
