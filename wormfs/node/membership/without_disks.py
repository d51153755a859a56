"""Runs a server's etcd member while its node waits for disks, so that the cluster keeps this vote."""

import logging
from collections.abc import Awaitable, Callable

import trio

from wormfs.core.errors import WormError
from wormfs.etcd.member.discard import end_member
from wormfs.node.chunks.disk_calls import ANSWER_S
from wormfs.node.membership.own_member import OwnMember
from wormfs.node.membership.state import MembershipState
from wormfs.node.trust.maintenance import IdentityMaintenance
from wormfs.security.credentials import find_identity, use
from wormfs.settings.membership import has_member_data

log = logging.getLogger(__name__)


async def with_member_running(state: MembershipState, open_disks: Callable[[], Awaitable[None]]) -> None:
    """Call `open_disks`, and start the member if that takes long. Raises what `open_disks` raises.

    The member goes on after a return or an error: the node, or its next process, takes it over.
    """
    if not state.config.metadata.managed or state.now.is_moving:  # a moving member needs its node
        return await open_disks()
    failure: Exception | None = None
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_run_member, state)
            try:
                await open_disks()
            except Exception as error:  # raised below: the nursery would wrap it
                failure = error
            nursery.cancel_scope.cancel()
    except* trio.Cancelled:  # the node is stopped
        with trio.CancelScope(shield=True):
            await end_member(state.given)
        raise
    if failure is not None:
        raise failure
    return None


async def _run_member(state: MembershipState) -> None:
    """Only a member that has data is started: whether a new one may begin depends on the disks."""
    await trio.sleep(2 * ANSWER_S)
    if not await trio.to_thread.run_sync(has_member_data, state.given, abandon_on_cancel=True):
        return
    try:
        use(find_identity(filter(None, [state.config.security_folder])))
        await IdentityMaintenance(state.config).wait_usable()
        await OwnMember(state, has_run=True).run()
    except WormError as error:
        log.warning("the etcd member does not run while the node waits for disks: %s", error.message)
