"""What belongs to a share but not to its snapshots: quotas, rules of retention, and users.

A target only stores the quotas, because a transfer may exceed them for a moment. They come into force when it
is promoted. Its rules are marked as received until then, so that they seal nothing.
"""

import math
import posixpath
import re
from collections import defaultdict
from collections.abc import Iterator
from functools import partial

import trio

from wormfs.core.account_changes import decide_make_key, decide_set_password, decide_set_rights
from wormfs.core.auth.accounts import Account
from wormfs.core.auth.identities import Kind, check_name
from wormfs.core.auth.rights import Rights, Role
from wormfs.core.auth.s3_keys import check_imported, credential_of, is_s3_key
from wormfs.core.errors import ExistsError, InvalidError
from wormfs.core.events import (
    AccountRemoved,
    AccountSet,
    ApiKeyRemoved,
    MirrorSettingsSet,
    PeerSet,
    RightsSet,
)
from wormfs.core.model.retention import Rule
from wormfs.core.namespace.changes import existing_inode
from wormfs.core.objects.buckets import decide_forget_creator
from wormfs.core.retention.rules import decide_set_rule, own_rule, ruling_directory
from wormfs.core.shares.membership import share_with
from wormfs.core.wording import printable
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.access_messages import api_key_message, api_key_record, rights_message, rights_record
from wormfs.rpc.retention_messages import mode_record, rule_message
from wormfs.rpc.v1.mirror_link_pb2 import MirroredUser, ShareSettings
from wormfs.workers.mirroring.site import Site

STORED_MAX_BYTES = 512 << 10
"""Of a share's quotas and rules: they are one entry of the log."""
_INDEX_S = 1.0
_HASH = re.compile("[0-9a-f]{64}")


def directory_at(state: SqliteState, top: int, path: bytes) -> int:
    """The directory at a path below another one; 0: there is none."""
    for name in path.split(b"/") if path else ():
        top = state.names.get(top, name) or 0
    row = state.inodes.get(top)
    return top if row is not None and row.is_dir else 0


def _path_below(state: SqliteState, top: int, directory: int) -> bytes:
    names = []
    while directory != top:
        parent = existing_inode(state, directory).parent
        names.append(state.names.of_inode(parent, directory))
        directory = parent
    return posixpath.join(b"", *reversed(names))


def stored_settings(state: SqliteState, share: int) -> ShareSettings:
    """What a target has received last, without users."""
    return ShareSettings.FromString(state.mirrors.settings(share))


class Settings:
    """Collects them on a source, and follows them on a target."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._machine = site.machine
        self._limited: dict[int, list[int]] = {}  # by share: the directories with a quota or a rule
        self._indexed_s = -math.inf

    def _directories(self, state: SqliteState, share: int, *, is_fresh: bool = False) -> list[int]:
        if is_fresh or trio.current_time() > self._indexed_s + _INDEX_S:  # a thousand shares may ask
            self._limited, self._indexed_s = defaultdict(list), trio.current_time()
            for inode in sorted(each for each in {*state.quotas.all, *state.retention.rules} if each > 0):
                self._limited[share_with(state, inode)].append(inode)
        return [
            each for each in self._limited.get(share, ()) if (row := state.inodes.get(each)) and row.nlink
        ]

    # --- the source ---------------------------------------------------------------------------

    def collect(self, share: int, *, with_users: bool, is_fresh: bool = False) -> ShareSettings:
        """Raises NoKeyError."""
        return self._machine.read(
            partial(self._collect, share=share, with_users=with_users, is_fresh=is_fresh)
        )

    def _collect(self, state: SqliteState, share: int, with_users: bool, is_fresh: bool) -> ShareSettings:
        found, top = ShareSettings(has_users=with_users), self._site.share(share).inode
        for inode in dict.fromkeys((top, *self._directories(state, share, is_fresh=is_fresh))):
            path = _path_below(state, top, inode)
            if limits := state.quotas.all.get(inode):
                found.quotas.add(path=path, bytes_max=limits.bytes, files_max=limits.files)
            if rule := own_rule(state, ruling_directory(state, top) if inode == top else inode):
                found.rules.add(path=path, rule=rule_message(rule._replace(received=False)))
        found.users.extend(self._users(state, share) if with_users else ())
        return found

    def _users(self, state: SqliteState, share: int) -> Iterator[MirroredUser]:
        table = state.access.table
        for rights in table.rights.values():
            kind, _, name = rights.identity.partition("/")
            grants = tuple([each for each in rights.shares if each.share == share])
            account = state.accounts.get(name) if grants and kind == Kind.USER else None
            if account is None or account.is_oidc:
                continue
            user = MirroredUser(
                name=name,
                password_hash=account.password_hash,
                rights=rights_message(rights._replace(shares=grants)),
            )
            for key in table.api_keys.values():
                if key.account == name and key.share in (0, share):
                    sent = user.keys.add(key=api_key_message(key._replace(share=min(key.share, 1))))
                    if is_s3_key(key):
                        credential, sent.key.secret_hash = credential_of(key), ""
                        sent.access_key = credential.access_key
                        sent.secret_key = self._site.master.share_keys.s3_secret(credential)
            yield user

    # --- the target ---------------------------------------------------------------------------

    def follow(self, share: int, sent: ShareSettings) -> str:
        """Take a source's settings. Returns what was left out, if anything. Raises InvalidError."""
        packed = ShareSettings(quotas=sent.quotas, rules=sent.rules).SerializeToString()
        if len(packed) > STORED_MAX_BYTES:
            raise InvalidError(f"the share's quotas and rules have over {STORED_MAX_BYTES >> 10} KiB")
        if packed != self._machine.read(lambda state: state.mirrors.settings(share)):
            self._site.log(MirrorSettingsSet(share, packed))
        if not self._site.mirror(share).receiving:
            self._set_rules(share, received=True)
        return self._follow_users(share, sent) if sent.has_users else ""

    def _set_rules(self, share: int, *, received: bool) -> None:
        def wanted(state: SqliteState) -> dict[int, Rule | None]:
            top = self._site.share(share).inode
            found: dict[int, Rule | None] = dict.fromkeys(
                self._directories(state, share, is_fresh=not received)
            )
            for each in stored_settings(state, share).rules:
                rule = Rule(mode_record(each.rule.mode), each.rule.period_s, each.rule.quiet_s, received)
                found[directory_at(state, top, each.path)] = rule
            return {inode: rule for inode, rule in found.items() if inode and rule != own_rule(state, inode)}

        for inode, rule in self._machine.read(wanted).items():
            self._machine.change(
                partial(decide_set_rule, at=self._machine.next_place(), inode=inode, rule=rule)
            )

    async def enforce(self, share: int) -> None:
        """A target becomes a source."""
        self._set_rules(share, received=False)
        top, master = self._site.share(share).inode, self._site.master
        for quota in self._machine.read(partial(stored_settings, share=share)).quotas:
            await master.figures.dirty_files()  # waits until the totals are counted
            if inode := self._machine.read(partial(directory_at, top=top, path=quota.path)):
                await master.quotas.set_quota(inode, quota.bytes_max, quota.files_max)

    def store_own(self, share: int) -> MirrorSettingsSet:
        """To log when a source becomes a target. `suspend` must follow."""
        return MirrorSettingsSet(
            share, self.collect(share, with_users=False, is_fresh=True).SerializeToString()
        )

    async def suspend(self, share: int) -> None:
        """Take a target's own quotas and rules out of force."""
        for inode in self._machine.read(partial(self._directories, share=share, is_fresh=True)):
            if inode in self._machine.keeper.identity.quotas.all:
                await self._site.master.quotas.set_quota(inode, 0, 0)
        self._set_rules(share, received=True)

    def _follow_users(self, share: int, sent: ShareSettings) -> str:
        """A peer changes only the accounts that it has made. They have no role, and only its shares."""
        peer = self._site.mirror(share).peer
        if not self._site.mirrors.peers[peer].takes_users:
            return "its token was made without --users, so it takes no users"
        left_out = []
        for user in sent.users:
            try:
                self._follow_user(share, peer, user)
            except (InvalidError, ExistsError, ValueError) as error:
                left_out.append(f"the user {printable(user.name, 64)} is left out: {error}")
        for name in set(self._site.mirrors.peers[peer].accounts) - {each.name for each in sent.users}:
            self._revoke(share, peer, name)
        return left_out[0] if left_out else ""

    def _rights(self, name: str) -> Rights | None:
        return self._machine.keeper.identity.access.table.rights.get(f"{Kind.USER}/{name}")

    def _follow_user(self, share: int, peer: str, user: MirroredUser) -> None:
        machine, name, known = self._machine, user.name, self._site.mirrors.peers[peer]
        check_name(name, "user")
        account, given = machine.read(lambda state: state.accounts.get(name)), rights_record(user.rights)
        had = self._rights(name) or Rights(f"{Kind.USER}/{name}", Role.NONE, all_files=False)
        if user.password_hash and not user.password_hash.startswith("$argon2"):
            raise InvalidError("its password has an unknown form")
        if account is None:
            machine.change(partial(decide_forget_creator, at=machine.next_place(), account=name))
            made = PeerSet(known._replace(accounts=tuple(sorted({*known.accounts, name}))))
            self._site.log(
                AccountSet(Account(name, user.password_hash, machine.now_ns())), RightsSet(had), made
            )
        elif name not in known.accounts or had.all_files or had.role != Role.NONE:
            if any(each.share == share for each in had.shares):  # this site was the source before
                return
            raise ExistsError("this site has a user of that name")
        elif account.password_hash != user.password_hash:
            machine.change(partial(decide_set_password, name=name, password_hash=user.password_hash))
        grants = [each for each in had.shares if each.share != share]
        grants += [each._replace(share=share) for each in given.shares[:1]]
        if (rights := had._replace(shares=tuple(sorted(grants)), user=given.user)) != had:
            machine.change(partial(decide_set_rights, rights=rights))
        self._follow_keys(share, user)

    def _follow_keys(self, share: int, user: MirroredUser) -> None:
        keys, share_keys = self._machine.keeper.identity.access.table.api_keys, self._site.master.share_keys
        wanted = {each.key.name: each for each in user.keys if each.key.name.startswith(f"{user.name}/")}
        for name, old in list(keys.items()):
            is_same = name in wanted and wanted[name].key.made_ns == old.made_ns
            if old.account == user.name and old.share in (0, share) and not is_same:
                self._site.log(ApiKeyRemoved(name))
        for name, sent in wanted.items():
            if name not in self._machine.keeper.identity.access.table.api_keys:
                check_name(name.partition("/")[2], "key")
                key = api_key_record(sent.key)._replace(share=share if sent.key.share else 0)
                if sent.access_key:
                    check_imported(sent.access_key, sent.secret_key)
                    key = key._replace(
                        secret_hash=share_keys.wrap_s3_secret(sent.access_key, sent.secret_key).stored
                    )
                elif not _HASH.fullmatch(key.secret_hash):
                    raise InvalidError("one of its keys has an unknown form")
                self._machine.change(partial(decide_make_key, key=key))

    def _revoke(self, share: int, peer: str, name: str) -> None:
        rights, known = self._rights(name), self._site.mirrors.peers[peer]
        if rights is None or all(each.share != share for each in rights.shares):
            return
        if left := tuple([each for each in rights.shares if each.share != share]):
            self._machine.change(partial(decide_set_rights, rights=rights._replace(shares=left)))
        else:
            others = tuple([each for each in known.accounts if each != name])
            self._site.log(AccountRemoved(name), PeerSet(known._replace(accounts=others)))
