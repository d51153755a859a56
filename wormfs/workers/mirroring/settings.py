"""What belongs to a share but not to its snapshots: quotas, rules of retention, and users.

A target only stores the quotas, because a transfer may exceed them for a moment. They come into force when it
is promoted. Its rules are marked as received until then, so that they seal nothing. Both are stored with the
paths that their directories have in the shown instant.
"""

import logging
import math
import posixpath
from collections import defaultdict
from functools import partial

import trio

from wormfs.core.errors import InvalidError, NoSpaceError
from wormfs.core.events import (
    FilesWatched,
    MirrorSettingsSet,
)
from wormfs.core.model.mirrors import MirrorRole
from wormfs.core.model.records import Snapshot
from wormfs.core.model.retention import Rule, rule_text
from wormfs.core.model.snapshot_inodes import number_in
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.retention.rules import decide_set_rule, own_rule, rule_below, ruling_directory
from wormfs.core.shares.membership import share_with
from wormfs.core.wording import escaped, name_text
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.retention_messages import rule_message, rule_record
from wormfs.rpc.v1.mirror_link_pb2 import LinkAnswer, LinkOffer, ShareSettings
from wormfs.workers.mirroring.known_users import SiteUsers, stored_settings
from wormfs.workers.mirroring.site import Site
from wormfs.workers.mirroring.users import OfferedUsers, offer_users

log = logging.getLogger(__name__)

STORED_MAX_BYTES = 512 << 10
"""Of a share's quotas and rules: they are one entry of the log."""
_INDEX_S = 1.0


def inode_at(state: SqliteState, top: int, path: bytes) -> int:
    """The inode at a path below a directory; 0: there is none."""
    for name in path.split(b"/") if path else ():
        top = state.names.get(top, name) or 0
    return top


def directory_at(state: SqliteState, top: int, path: bytes) -> int:
    """As `inode_at`, but 0 unless it is a directory."""
    row = state.inodes.get(inode_at(state, top, path))
    return row.inode if row is not None and row.is_dir else 0


def _path_below(state: SqliteState, top: int, directory: int) -> bytes:
    names = []
    while directory != top:
        parent = existing_inode(state, directory).parent
        names.append(state.names.of_inode(parent, directory))
        directory = parent
    return posixpath.join(b"", *reversed(names))


def _path_in(state: SqliteState, snapshot: Snapshot, top: int, directory: int) -> bytes | None:
    """As `_path_below`, in a snapshot of the share. None if that does not have the directory."""
    names = []
    while directory != top:
        if (row := state.kept.row_in(snapshot, directory)) is None:
            return None
        names.append(state.names.of_inode(number_in(snapshot.number, row.parent), directory))
        directory = row.parent
    return posixpath.join(b"", *reversed(names))


def check_size(sent: ShareSettings) -> None:
    """Check that a target can store these quotas and rules. Raises InvalidError."""
    if ShareSettings(quotas=sent.quotas, rules=sent.rules).ByteSize() > STORED_MAX_BYTES:
        raise InvalidError(f"the share's quotas and rules have over {STORED_MAX_BYTES >> 10} KiB")


class Settings:
    """Collects them on a source, and follows them on a target."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._machine = site.machine
        self._limited: dict[int, list[int]] = {}  # by share: the directories with a quota or a rule
        self._indexed_s = -math.inf
        self._following_users = trio.Lock()

    def _directories(self, state: SqliteState, share: int, *, is_fresh: bool = False) -> list[int]:
        if is_fresh or trio.current_time() > self._indexed_s + _INDEX_S:  # a thousand shares may ask
            self._limited, self._indexed_s = defaultdict(list), trio.current_time()
            for inode in sorted(each for each in {*state.quotas.all, *state.retention.rules} if each > 0):
                self._limited[share_with(state, inode)].append(inode)
        return [
            each for each in self._limited.get(share, ()) if (row := state.inodes.get(each)) and row.nlink
        ]

    # --- the source ---------------------------------------------------------------------------

    def collect(self, share: int, *, with_users: bool | None = None, is_fresh: bool = False) -> ShareSettings:
        """For an offer. `with_users=None`: as the mirror is set. Raises NoKeyError, InvalidError."""
        found = self._machine.read(partial(self._collect, share=share, is_fresh=is_fresh))
        with_users = self._site.mirror(share).with_users if with_users is None else with_users
        offer_users(self._site, share, found, with_users=with_users)
        return found

    def as_of(self, snapshot: Snapshot) -> ShareSettings:
        """For a stream: the quotas and rules, with the paths that their directories have in its snapshot."""
        is_fresh = self._site.mirror(snapshot.share).role != MirrorRole.SOURCE
        return self._machine.read(lambda state: self._collect(state, snapshot.share, is_fresh, snapshot))

    def _collect(
        self, state: SqliteState, share: int, is_fresh: bool, snapshot: Snapshot | None = None
    ) -> ShareSettings:
        found, top = ShareSettings(), self._site.share(share).inode
        for inode in dict.fromkeys((top, *self._directories(state, share, is_fresh=is_fresh))):
            path = _path_in(state, snapshot, top, inode) if snapshot else _path_below(state, top, inode)
            if path is None:
                continue
            if limits := state.quotas.all.get(inode):
                found.quotas.add(path=path, bytes_max=limits.bytes, files_max=limits.files)
            if rule := own_rule(state, ruling_directory(state, top) if inode == top else inode):
                found.rules.add(path=path, rule=rule_message(rule._replace(received=False)))
        return found

    async def take_revocations(self, share: int, offer: LinkOffer) -> None:
        """Both sites are sources. If the other one fails back, take over what it has revoked."""
        if offer.gives_way and offer.settings.HasField("known"):
            async with self._following_users:
                await OfferedUsers(self._site, share, offer.settings).take_revocations()

    # --- the target ---------------------------------------------------------------------------

    async def follow(
        self, share: int, sent: ShareSettings, answer: LinkAnswer | None = None, *, is_equal: bool = True
    ) -> str:
        """Take the settings of an offer. Returns what was left out, if anything. Raises InvalidError.

        `is_equal`: the source is as the shown instant. Else its paths may mean other directories here, and
        its quotas and rules come with the next instant.
        """
        check_size(sent)
        async with self._following_users:
            user_left_out = await OfferedUsers(self._site, share, sent).follow(answer or LinkAnswer())
        self._site.progress[share].offered = ShareSettings(quotas=sent.quotas, rules=sent.rules)
        self._site.log(*self.events_to_store(share, sent if is_equal else None, has_users=sent.has_users))
        left_out = self.mark_rules(share)
        return user_left_out or left_out

    def events_to_store(
        self, share: int, sent: ShareSettings | None, *, has_users: bool | None = None
    ) -> list[MirrorSettingsSet]:
        """What to log to replace a target's quotas and rules by those of `sent`. None: that part stays."""
        own, new = [self._machine.read(partial(stored_settings, share=share)) for _ in range(2)]
        new.has_users = own.has_users if has_users is None else has_users
        if sent is not None:
            del new.quotas[:], new.rules[:]
            new.MergeFrom(ShareSettings(quotas=sent.quotas, rules=sent.rules))
            if self._site.mirror(share).wants_locks:  # after a failback, this site's own ones may be stored
                self._log_replaced(share, own, sent)
        return [MirrorSettingsSet(share, new.SerializeToString())] if new != own else []

    def mark_rules(self, share: int) -> str:
        """Give a target's directories the stored rules, unless they are moving. Returns what was left out."""
        return "" if self._site.mirror(share).receiving else self._set_rules(share, received=True)

    def _log_replaced(self, share: int, own: ShareSettings, sent: ShareSettings) -> None:
        name = self._site.share(share).name
        theirs = {each.SerializeToString() for each in (*sent.quotas, *sent.rules)}
        replaced = [
            ("quota", each.path, f"{each.bytes_max} bytes, {each.files_max} files (0: no limit)")
            for each in own.quotas
            if each.SerializeToString() not in theirs
        ]
        replaced += [
            ("retention rule", each.path, rule_text(rule_record(each.rule)))
            for each in own.rules
            if each.SerializeToString() not in theirs
        ]
        for kind, path, value in replaced:
            shown = escaped(name_text(path or b"."))
            log.warning("the other site of %s replaces the %s of %s: %s", name, kind, shown, value)

    def _set_rules(self, share: int, *, received: bool) -> str:
        """Returns what was left out: a rule must not stand in the way of a promotion."""

        def wanted(state: SqliteState) -> dict[int, Rule | None]:
            top = self._site.share(share).inode
            found: dict[int, Rule | None] = dict.fromkeys(
                self._directories(state, share, is_fresh=not received)
            )
            for each in stored_settings(state, share).rules:
                rule = rule_record(each.rule)._replace(received=received)
                found[directory_at(state, top, each.path)] = rule
            return {inode: rule for inode, rule in found.items() if inode and rule != own_rule(state, inode)}

        left_out = ""
        for inode, rule in self._machine.read(wanted).items():
            try:
                self._machine.change(
                    partial(decide_set_rule, at=self._machine.next_place(), inode=inode, rule=rule)
                )
            except (InvalidError, NoSpaceError) as error:
                left_out = f"a retention rule is left out: {error.message}"
        return left_out

    async def enforce(self, share: int) -> None:
        """A target becomes a source."""
        users = SiteUsers(self._site, share)
        users.store(users.load())  # before anybody can revoke what release 0.6.0 has brought
        if users.peer.takes_users and self._machine.read(partial(stored_settings, share=share)).has_users:
            self._site.update(share, with_users=True)
        left_out = self._set_rules(share, received=False)
        top, master = self._site.share(share).inode, self._site.master
        # No quiet periods have run while it was a target.
        for inode in sorted({top, *self._machine.read(partial(self._directories, share=share))}):
            if self._machine.read(partial(rule_below, directory_inode=inode)) is not None:
                self._site.log(FilesWatched(inode, (inode,)))
        for quota in self._machine.read(partial(stored_settings, share=share)).quotas:
            await master.figures.dirty_files()  # waits until the totals are counted
            if inode := self._machine.read(partial(directory_at, top=top, path=quota.path)):
                try:
                    await master.quotas.set_quota(inode, quota.bytes_max, quota.files_max)
                except (InvalidError, NoSpaceError) as error:
                    left_out = f"a quota is left out: {error.message}"
        if left_out:
            log.warning("the share %s is promoted, but %s", self._site.share(share).name, left_out)

    def store_own(self, share: int) -> MirrorSettingsSet:
        """To log when a source becomes a target. `suspend` must follow."""
        own = self._machine.read(partial(self._collect, share=share, is_fresh=True))
        own.known.CopyFrom(SiteUsers(self._site, share).load().message())
        return MirrorSettingsSet(share, own.SerializeToString())

    async def suspend(self, share: int) -> None:
        """Take a target's own quotas and rules out of force."""
        for inode in self._machine.read(partial(self._directories, share=share, is_fresh=True)):
            if inode in self._machine.keeper.identity.quotas.all:
                await self._site.master.quotas.set_quota(inode, 0, 0)
        self._set_rules(share, received=True)
