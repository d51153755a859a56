"""The users who go along with a share.

A peer changes only the accounts that it has made, while they have no role and nothing but its shares.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import partial

from wormfs.core.account_changes import decide_make_key, decide_set_password, decide_set_rights
from wormfs.core.auth.accounts import Account
from wormfs.core.auth.identities import Kind, check_name
from wormfs.core.auth.rights import Rights, Role
from wormfs.core.auth.s3_keys import check_imported, credential_of, is_s3_key
from wormfs.core.errors import ExistsError, InvalidError
from wormfs.core.events import AccountRemoved, AccountSet, ApiKeyRemoved, PeerSet, RightsSet
from wormfs.core.model.mirrors import MirrorPeer
from wormfs.core.objects.buckets import decide_forget_creator
from wormfs.core.wording import printable
from wormfs.master.pacer import Pacer
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.access_messages import api_key_message, api_key_record, rights_message, rights_record
from wormfs.rpc.v1.mirror_link_pb2 import MirroredUser
from wormfs.workers.mirroring.site import Site

USERS_MAX = 1000
"""That one peer can make."""
_USER_MAX_BYTES = 256 << 10
_PASSWORD = re.compile(r"(\$argon2[!-~]{1,500})?")
_HASH = re.compile("[0-9a-f]{64}")
_CLOCKS_NS = 86400 * 10**9
"""How far the source's clock may be ahead. A new key removes those that have expired long before its time."""


def users_of(site: Site, state: SqliteState, share: int) -> Iterator[MirroredUser]:
    """Those with a grant for a source. Raises NoKeyError."""
    table, keys = state.access.table, defaultdict(list)
    for key in table.api_keys.values():
        if key.share in (0, share):
            keys[key.account].append(key)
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
        for key in keys[name]:
            sent = user.keys.add(key=api_key_message(key._replace(share=min(key.share, 1))))
            if is_s3_key(key):
                credential, sent.key.secret_hash = credential_of(key), ""
                sent.access_key = credential.access_key
                sent.secret_key = site.master.share_keys.s3_secret(credential)
        yield user


class MirroredUsers:
    """Of one target."""

    def __init__(self, site: Site, share: int) -> None:
        self._site = site
        self._machine = site.machine
        self._share = share

    @property
    def _peer(self) -> MirrorPeer:
        return self._site.mirrors.peers[self._site.mirror(self._share).peer]

    async def follow(self, users: Sequence[MirroredUser]) -> str:
        """Let these have the share, and no other users of the peer. Returns what was left out."""
        if users and not self._peer.takes_users:
            return "its token was made without --users, so it takes no users"
        left_out, pacer = "", Pacer(self._machine)
        for name in set(self._peer.accounts) - {each.name for each in users}:
            self._revoke(name)
        for user in users:
            try:
                self._follow_user(user)
            except (InvalidError, ExistsError, ValueError) as error:
                left_out = (
                    left_out
                    or f"the user {printable(user.name, 64)} is left out: {printable(str(error), 200)}"
                )
            await pacer.rest_if_due()
        return left_out

    def _rights(self, name: str) -> Rights:
        identity = f"{Kind.USER}/{name}"
        found = self._machine.keeper.identity.access.table.rights.get(identity)
        return found or Rights(identity, Role.NONE, all_files=False)

    def _is_the_peers(self, name: str) -> bool:
        rights, peer, mirrors = self._rights(name), self._peer, self._site.mirrors.all
        shares = {each.share for each in rights.shares} & self._machine.keeper.identity.shares.all.keys()
        has_own_shares = any(each not in mirrors or mirrors[each].peer != peer.id for each in shares)
        return name in peer.accounts and rights.role == Role.NONE and not (rights.all_files or has_own_shares)

    def _follow_user(self, user: MirroredUser) -> None:
        machine, name, share = self._machine, user.name, self._share
        check_name(name, "user")
        if user.ByteSize() > _USER_MAX_BYTES:
            raise InvalidError(f"its keys have over {_USER_MAX_BYTES >> 10} KiB")
        if not _PASSWORD.fullmatch(user.password_hash):
            raise InvalidError("its password has an unknown form")
        account, given = machine.read(lambda state: state.accounts.get(name)), rights_record(user.rights)
        had = self._rights(name)
        if account is None:
            if len(self._peer.accounts) >= USERS_MAX:
                raise InvalidError(f"the target takes at most {USERS_MAX} users of a peer")
            machine.change(partial(decide_forget_creator, at=machine.next_place(), account=name))
            made = PeerSet(self._peer._replace(accounts=tuple(sorted({*self._peer.accounts, name}))))
            self._site.log(
                AccountSet(Account(name, user.password_hash, machine.now_ns())), RightsSet(had), made
            )
        elif not self._is_the_peers(name):
            if name in self._peer.accounts:
                self._remove_keys(user)
                raise ExistsError(
                    "that user has a role at the target, or a share that is no mirror of this peer"
                )
            if any(each.share == share for each in had.shares):  # this site was the source before
                return
            raise ExistsError("the target has a user of that name")
        elif account.password_hash != user.password_hash:
            machine.change(partial(decide_set_password, name=name, password_hash=user.password_hash))
        grants = [each for each in had.shares if each.share != share]
        grants += [each._replace(share=share) for each in given.shares[:1]]
        if (rights := had._replace(shares=tuple(sorted(grants)), user=given.user)) != had:
            machine.change(partial(decide_set_rights, rights=rights))
        self._follow_keys(user)

    def _remove_keys(self, user: MirroredUser) -> None:
        made_ns = {each.key.name: each.key.made_ns for each in user.keys}
        for name, old in list(self._machine.keeper.identity.access.table.api_keys.items()):
            if (
                old.account == user.name
                and old.share in (0, self._share)
                and made_ns.get(name) != old.made_ns
            ):
                self._site.log(ApiKeyRemoved(name))

    def _follow_keys(self, user: MirroredUser) -> None:
        machine, share = self._machine, self._share
        self._remove_keys(user)
        wanted = {each.key.name: each for each in user.keys if each.key.name.startswith(f"{user.name}/")}
        for name, sent in wanted.items():
            if name in machine.keeper.identity.access.table.api_keys:
                continue
            check_name(name.partition("/")[2], "key")
            key = api_key_record(sent.key)._replace(share=share if sent.key.share else 0)
            if key.made_ns > machine.now_ns() + _CLOCKS_NS:
                raise InvalidError("one of its keys was made in the future: check the clocks")
            if sent.access_key:
                check_imported(sent.access_key, sent.secret_key)
                wrapped = self._site.master.share_keys.wrap_s3_secret(sent.access_key, sent.secret_key)
                key = key._replace(secret_hash=wrapped.stored)
            elif not _HASH.fullmatch(key.secret_hash):
                raise InvalidError("one of its keys has an unknown form")
            machine.change(partial(decide_make_key, key=key))

    def _revoke(self, name: str) -> None:
        rights = self._rights(name)
        left = tuple([each for each in rights.shares if each.share != self._share])
        if left == rights.shares:
            return
        if left or not self._is_the_peers(name):
            self._machine.change(partial(decide_set_rights, rights=rights._replace(shares=left)))
        else:
            self._site.log(AccountRemoved(name))
