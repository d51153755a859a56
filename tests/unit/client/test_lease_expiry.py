"""The end of a session's leases is never missed."""

from functools import partial
from unittest.mock import Mock

import trio
import trio.testing

from wormfs.client.master.lease import LEASE_MARGIN_S, SessionLease
from wormfs.client.master.link import SessionLink


def test_leases_that_end_between_two_looks_at_the_clock_expire(monkeypatch):
    clock = trio.testing.MockClock(autojump_threshold=0)

    async def expiries():
        lease, link = SessionLease(), Mock()
        link.lease, link._note_expiry = lease, partial(SessionLink._note_expiry, link)
        has_expired = lease.has_expired

        def slowly():
            found = has_expired()
            clock.jump(0.01)  # the process is preempted
            return found

        monkeypatch.setattr(lease, "has_expired", slowly)
        lease.extend(0)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(SessionLink._note_expiries, link)
            await trio.sleep(0.005)
            lease.extend(0.005)
            await trio.sleep(lease.length_s + LEASE_MARGIN_S)
            nursery.cancel_scope.cancel()
        return link.owner.on_expiry.call_count

    assert trio.run(expiries, clock=clock) == 1
