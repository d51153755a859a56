"""The users who go along with a share: what a source sends, and what a target makes of it.

What either site revokes stays revoked, and what a target's admin changes lasts until the source changes the
same thing. The other site gives nothing but its grants to a user who has further rights here, and changes
nothing of this site's admins and operators, or of users who have never gone along.
"""

import re
from collections.abc import Iterator, Sequence
from functools import cached_property, partial

from wormfs.core.account_changes import decide_make_key, decide_set_password, decide_set_rights
from wormfs.core.auth.accounts import Account
from wormfs.core.auth.identities import Kind, check_name, owner_of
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
from wormfs.core.model.mirrors import MirrorRole
from wormfs.core.objects.buckets import decide_forget_creator
from wormfs.core.wording import printable
from wormfs.master.pacer import Pacer
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.access_messages import api_key_message, api_key_record, rights_message, rights_record
from wormfs.rpc.v1 import mirror_link_pb2 as pb
from wormfs.workers.mirroring.key_policies import name_share, take_names
from wormfs.workers.mirroring.known_users import (
    GRANTED,
    USERS_MAX,
    KnownUser,
    KnownUsers,
    SiteUsers,
    grant_print,
    key_print,
    password_print,
)
from wormfs.workers.mirroring.site import Site

_USER_MAX_BYTES = 256 << 10
_PASSWORD = re.compile(r"(\$argon2[!-~]{1,500})?")
_HASH = re.compile("[0-9a-f]{64}")
_CLOCKS_NS = 86400 * 10**9
"""How far the source's clock may be ahead. A new key removes those that have expired long before its time."""


def offer_users(site: Site, share: int, settings: pb.ShareSettings, *, with_users: bool) -> None:
    """Add a source's users to its offer. Raises NoKeyError, InvalidError.

    Without `with_users` these are only the copies of the other site's users, without their secrets, so that
    what is revoked here still ends there.
    """
    users = SiteUsers(site, share)
    known, offered = users.load(), KnownUsers()
    names = [name for name, each in known.present.items() if with_users or each.is_copy]
    if with_users:
        new = [each for each in users.granted() if each not in known.present and users.may_send_secrets(each)]
        names += new[: max(USERS_MAX + 1 - len(names), 0)]  # with one too many, the target names its limit
    for now in filter(None, map(users.now, names)):
        before = known.present.get(now.name) or now._replace(prints=frozenset())
        known.present[now.name] = before.offering(now.prints)
        offered.present[now.name] = now._replace(unconfirmed=users.received(now.name) - now.prints)
    for name, user in known.removed.items():
        if with_users or user.is_copy:
            offered.removed[name] = KnownUser(name, user.is_copy, users.removed_ns(name))
    if with_users or offered.present or offered.removed:
        granted = site.machine.read(lambda state: list(users_of(site, state, share)))
        settings.users.extend(each for each in granted if each.name in offered.present)
        name_share(settings.users, site.share(share))
        is_switching = site.mirror(share).role == MirrorRole.FREEZING
        settings.withholds_secrets = not with_users or (users.stored().withholds_secrets and not is_switching)
        for each in settings.users if settings.withholds_secrets else ():
            each.password_hash = ""
            del each.keys[:]
        settings.has_users = with_users
        settings.known.CopyFrom(offered.message())
    users.store(known)


def withhold_secrets(site: Site, share: int, *, withholds: bool) -> None:
    """Keep a source's passwords and keys at this site until the next switch, or send them again.

    A promotion begins this, because an intruder may control the other site. Revocations still reach it.
    """
    stored = SiteUsers(site, share).stored()
    if stored.withholds_secrets != withholds:
        stored.withholds_secrets = withholds
        site.log(MirrorSettingsSet(share, stored.SerializeToString()))


def withheld_warning(name: str, sent: pb.ShareSettings, answer: pb.LinkAnswer) -> str:
    """What to tell the admin of the share `name` if its target lacks something that was withheld."""
    theirs = {each.name: set(each.prints) for each in answer.known.present}
    if not sent.withholds_secrets or all(
        theirs.get(each.name, set()).issuperset(each.prints)
        for each in sent.known.present
        if GRANTED in each.prints
    ):
        return ""
    return (
        "the other site lacks passwords or keys that stay here: "
        f"if you trust it, run `wormfs mirror set {name} --users`"
    )


def users_of(site: Site, state: SqliteState, share: int) -> Iterator[pb.MirroredUser]:
    """Those with a grant for a source. Raises NoKeyError."""
    users = SiteUsers(site, share)
    for account in filter(None, map(state.accounts.get, users.granted())):
        rights = rights_message(users.grant(account.name))
        user = pb.MirroredUser(name=account.name, rights=rights)
        if has_secrets := users.may_send_secrets(account.name):
            user.password_hash = account.password_hash
        for key in users.keys(account.name) if has_secrets else ():
            sent = user.keys.add(key=api_key_message(key._replace(share=min(key.share, 1))))
            if is_s3_key(key):
                credential, sent.key.secret_hash = credential_of(key), ""
                sent.access_key = credential.access_key
                sent.secret_key = site.master.share_keys.s3_secret(credential)
        if not account.is_oidc:
            yield user


def confirm_users(site: Site, share: int, sent: pb.ShareSettings, answer: pb.LinkAnswer) -> None:
    """A target has answered an offer with these settings. Raises InvalidError."""
    users, offered, theirs = SiteUsers(site, share), KnownUsers.of(sent.known), KnownUsers.of(answer.known)
    known, is_release_0_6 = users.load(), not answer.HasField("known")
    for name, own in offered.present.items():
        before, other = known.present.get(name), theirs.present.get(name)
        if before is None or before.removed_ns != own.removed_ns:  # it was removed meanwhile
            continue
        if is_release_0_6:  # it follows for the copies that it has, and ignores the rest
            other = own._replace(prints=before.prints | own.prints) if own.is_copy else own
        if other is not None:
            known.present[name] = before.after_round(own, other)
        elif GRANTED not in own.prints:
            del known.present[name]
    for name, own in offered.removed.items():
        is_kept = own.is_copy if is_release_0_6 else name in theirs.removed
        if not is_kept and users.removed_ns(name) == own.removed_ns:
            known.removed.pop(name, None)
    users.store(known)


class MirroredUsers:
    """Of one target, for callers that have only a list of users, as release 0.6.0 offers it."""

    def __init__(self, site: Site, share: int) -> None:
        self._site = site
        self._share = share

    async def follow(self, users: Sequence[pb.MirroredUser]) -> str:
        """Let these have the share, and no other users of the peer. Returns what was left out."""
        offered = OfferedUsers(self._site, self._share, pb.ShareSettings(users=users))
        return await offered.follow(pb.LinkAnswer())


class OfferedUsers:
    """Follows one offer. Two of these must not run at once, because mirrors have users in common."""

    def __init__(self, site: Site, share: int, sent: pb.ShareSettings) -> None:
        self._site = site
        self._machine = site.machine
        self._share = share
        self._users = SiteUsers(site, share)
        self._known = self._users.load()
        self._theirs = KnownUsers.offered_in(sent)
        self._sent = {
            each.name: each for each in sent.users if each.rights.shares and each.name in self._theirs.present
        }
        self._pacer = Pacer(site.machine)
        self._warning = ""

    async def follow(self, answer: pb.LinkAnswer) -> str:
        """As a target. Returns what was left out. Raises InvalidError."""
        if self._sent and not (self._users.peer.takes_users or self._site.mirror(self._share).with_users):
            return "its token was made without --users, so it takes no users"
        await self._revoke_all(is_target=True)
        self._remove_unused_copies()
        share = self._site.share(self._share)
        for changed in self._machine.read(partial(take_names, users=self._sent.values(), share=share)):
            self._site.log(changed)
        arriving = list(self._arriving())
        self._users.store(self._known)  # what arrives can then be revoked, also after a crash
        for user in arriving:
            try:
                self._add(user, self._known.present[user.name])
            except (InvalidError, ExistsError, ValueError) as error:
                self._leave_out(user.name, str(error))
            await self._pacer.rest_if_due()
        answer.known.CopyFrom(self._conclude().message())
        self._users.store(self._known)
        return self._warning

    async def take_revocations(self) -> None:
        """As a source, to which the other source fails back. That one cannot add anything."""
        await self._revoke_all(is_target=False)
        for name, user in self._sent.items():
            known, own = self._known.present.get(name), self._users.grant(name)
            if known and self._theirs_of(known) and own.shares and not self._is_protected(name):
                (grant,), given = own.shares, rights_record(user.rights)
                if grant_print(given) not in known.prints:
                    read_only = grant.read_only or given.shares[0].read_only
                    narrower = grant._replace(
                        read_only=read_only, manage=grant.manage and given.shares[0].manage
                    )
                    self._set_grant(name, own._replace(shares=(narrower,)))

    # --- whose a user is ----------------------------------------------------------------------

    @cached_property
    def _others(self) -> list[KnownUsers]:
        names = [*self._theirs.present, *self._theirs.removed]
        return [known for _, known in self._users.of_other_mirrors(names)]

    def _common_users(self) -> list[KnownUser]:
        """Those that this mirror remembers, and the offered ones that have only come through another one."""
        offered = self._theirs.present.keys() | self._theirs.removed.keys()
        elsewhere = [user for each in self._others for name, user in each.present.items() if name in offered]
        elsewhere.sort(key=lambda each: each.peer_removed_ns or 0)  # the last one knows the latest removal
        found = {each.name: each._replace(prints=frozenset(), unconfirmed=frozenset()) for each in elsewhere}
        return list((found | self._known.present).values())

    def _secrets_elsewhere(self, name: str) -> set[bytes]:
        """The passwords and keys that both sites have had through other mirrors."""
        others = [each.present[name] for each in self._others if name in each.present]
        return {each for user in others for each in user.prints if not each.startswith(GRANTED)}

    def _theirs_of(self, user: KnownUser) -> KnownUser | None:
        found = self._theirs.present.get(user.name)
        return found if found is not None and found.is_copy != user.is_copy else None

    def _is_protected(self, name: str) -> bool:
        """Whether it is an admin or operator whom this site has made."""
        return name not in self._users.peer.accounts and self._users.rights(name).role >= Role.OPERATOR

    def _leave_out(self, name: str, why: str) -> None:
        self._warning = self._warning or f"the user {printable(name, 64)} is left out: {printable(why, 200)}"

    # --- revocations --------------------------------------------------------------------------

    async def _revoke_all(self, *, is_target: bool) -> None:
        for user in self._common_users():
            had = user.prints | (user.unconfirmed if is_target else self._secrets_elsewhere(user.name))
            now, theirs = self._users.still(user), self._theirs_of(user)
            if now is None:
                continue
            if self._is_removed_there(user):
                self._remove(user.name)
            elif theirs is not None:
                self._revoke(user.name, now.prints & (had | theirs.unconfirmed) - theirs.prints)
            elif user.is_copy:  # the source was restored, sends no users any more, or runs release 0.6.0
                self._revoke(user.name, now.prints & had & {GRANTED})
            await self._pacer.rest_if_due()

    def _is_removed_there(self, user: KnownUser) -> bool:
        """Not so if the user came after that removal, and the source repeats it for a lost answer."""
        gone = self._theirs.removed.get(user.name)
        return gone is not None and gone.is_copy != user.is_copy and gone.removed_ns != user.peer_removed_ns

    def _remove(self, name: str) -> None:
        certificates = self._machine.read(lambda state: state.enrollment.certificates())
        has_hosted_nodes = any(owner_of(each.identity) == f"{Kind.USER}/{name}" for each in certificates)
        if has_hosted_nodes or self._users.has_further_rights(name):
            self._revoke(name, frozenset({GRANTED}))
        else:
            self._site.log(AccountRemoved(name))
        if not self._is_protected(name):
            self._known.present.pop(name, None)

    def _revoke(self, name: str, prints: frozenset[bytes]) -> None:
        if prints and self._is_protected(name):
            self._leave_out(
                name, "it is an admin or operator at the target, who keeps what the source has revoked"
            )
            return
        if password_print(self._users.password_hash(name) or "") in prints:
            self._machine.change(partial(decide_set_password, name=name, password_hash=""))
        for key in self._users.keys(name):
            if key_print(key) in prints:
                self._site.log(ApiKeyRemoved(key.name))
        if GRANTED in prints:
            self._set_grant(name, self._users.rights(name)._replace(shares=()))

    def _set_grant(self, name: str, wanted: Rights) -> None:
        """Take the user and the only grant, if any, of `wanted`."""
        had = self._users.rights(name)
        grants = [each for each in had.shares if each.share != self._share]
        grants += [each._replace(share=self._share) for each in wanted.shares[:1]]
        if (rights := had._replace(shares=tuple(sorted(grants)), user=wanted.user)) != had:
            self._machine.change(partial(decide_set_rights, rights=rights))

    def _remove_unused_copies(self) -> None:
        """A copy goes with the last grant that the source has for it. That is no removal of the user."""
        unused = {
            name
            for name in set(self._known.present).intersection(self._users.peer.accounts) - self._sent.keys()
            if not (self._users.rights(name).shares or self._users.has_further_rights(name))
        }
        others = list(self._users.of_other_mirrors(unused)) if unused else []
        for _, known in others:  # such a mirror must first tell the other site that the grant has ended
            unused -= {name for name, each in known.present.items() if GRANTED in each.prints}
        for users, known in [*others, (self._users, self._known)]:
            known.present = {name: each for name, each in known.present.items() if name not in unused}
            users.store(known)
        for name in sorted(unused):
            self._site.log(AccountRemoved(name))

    # --- additions ----------------------------------------------------------------------------

    def _arriving(self) -> Iterator[pb.MirroredUser]:
        """The offered users who have an account here, or may get one. It remembers them."""
        for name, gone in self._theirs.removed.items():
            if (own := self._known.removed.get(name)) and own.is_copy != gone.is_copy:
                del self._known.removed[name]
        room = USERS_MAX - len(self._users.peer.accounts)
        for name, user in self._sent.items():
            try:
                known = self._known_for(user, self._theirs.present[name], has_room=room > 0)
            except (InvalidError, ExistsError) as error:
                self._leave_out(name, str(error))
                continue
            room -= self._users.password_hash(name) is None
            self._known.present[name] = known.offering(self._theirs.present[name].prints)
            yield user

    def _known_for(self, user: pb.MirroredUser, theirs: KnownUser, *, has_room: bool) -> KnownUser:
        """What to remember of an offered user. Raises InvalidError, ExistsError."""
        name = user.name
        check_name(name, "user")
        if user.ByteSize() > _USER_MAX_BYTES:
            raise InvalidError(f"its keys have over {_USER_MAX_BYTES >> 10} KiB")
        if not _PASSWORD.fullmatch(user.password_hash):
            raise InvalidError("its password has an unknown form")
        now, known = self._users.now(name), self._known.present.get(name)
        if known is not None and self._users.still(known) and self._theirs_of(known):
            return known
        if self._users.password_hash(name) is None:
            removals = (each.removed.get(name) for each in (self._known, *self._others))
            if theirs.is_copy or any(each and _is_removal_of(each, theirs) for each in removals):
                raise ExistsError("it was removed at the target; remove it at the source, too")
            if not has_room:
                raise InvalidError(f"the target takes at most {USERS_MAX} users of a peer")
            if theirs.removed_ns and not self._users.removed_ns(name):
                # Else the copy would get what mirrored policies and ACLs give to the removed user.
                self._site.log(AccountRemoved(name))
            removed_ns = self._users.removed_ns(name)
            return KnownUser(name, is_copy=True, removed_ns=removed_ns, peer_removed_ns=theirs.removed_ns)
        elsewhere = [each.present[name] for each in self._others if name in each.present]
        if now is None or now.is_copy == theirs.is_copy or not (now.is_copy or elsewhere):
            raise ExistsError("the target has a user of that name")
        if not elsewhere:  # a copy that has been without a grant still has what its source had then
            self._revoke(name, now.prints - theirs.prints)
        return now._replace(prints=frozenset(), peer_removed_ns=theirs.removed_ns)

    def _add(self, user: pb.MirroredUser, known: KnownUser) -> None:
        machine, name, given = self._machine, user.name, rights_record(user.rights)
        if self._users.password_hash(name) is None:
            machine.change(partial(decide_forget_creator, at=machine.next_place(), account=name))
            peer = self._users.peer
            made = PeerSet(peer._replace(accounts=tuple(sorted({*peer.accounts, name}))))
            account = AccountSet(Account(name, "", machine.now_ns()))
            self._site.log(account, RightsSet(self._users.rights(name)), made)
        if (now := self._users.still(known)) is None:
            raise ExistsError("the target has a user of that name")
        missing = self._theirs.present[name].prints - now.prints
        if new := missing - known.prints:  # the rest was revoked here
            new -= self._secrets_elsewhere(name)
        has_further_rights = self._users.has_further_rights(name)
        if grant_print(given) in new and GRANTED not in missing - new:
            if self._is_protected(name) or self._users.rights(name).all_files:
                raise ExistsError("it has a role at the target, or may use all files there")
            self._set_grant(
                name, given._replace(user=self._users.rights(name).user) if has_further_rights else given
            )
        keys = [each for each in user.keys if key_print(each) in new]
        has_new_password = password_print(user.password_hash) in new
        if has_further_rights and (keys or has_new_password):
            raise ExistsError(
                "it has a role or a further share at the target: set its password and keys there"
            )
        if has_new_password:
            machine.change(partial(decide_set_password, name=name, password_hash=user.password_hash))
        for key in keys:
            self._add_key(name, key)

    def _add_key(self, name: str, sent: pb.MirroredKey) -> None:
        machine = self._machine
        key = api_key_record(sent.key)._replace(share=self._share if sent.key.share else 0)
        if key.account != name:
            raise InvalidError("one of its keys is that of another user")
        check_name(key.name.partition("/")[2], "key")
        if key.made_ns > machine.now_ns() + _CLOCKS_NS:
            raise InvalidError("one of its keys was made in the future: check the clocks")
        if sent.access_key:
            check_imported(sent.access_key, sent.secret_key)
            wrapped = self._site.master.share_keys.wrap_s3_secret(sent.access_key, sent.secret_key)
            key = key._replace(secret_hash=wrapped.stored)
        elif not _HASH.fullmatch(key.secret_hash):
            raise InvalidError("one of its keys has an unknown form")
        machine.change(partial(decide_make_key, key=key))

    def _conclude(self) -> KnownUsers:
        """Remember what both sites have now. Returns what this one has of the offered users."""
        known, kept = self._known, KnownUsers()
        for name, user in list(known.present.items()):
            now, theirs = self._users.still(user), self._theirs_of(user)
            if now is None:
                continue
            if self._is_removed_there(user):
                kept.removed[name] = now
            elif theirs is not None:
                known.present[name], kept.present[name] = user.after_round(now, theirs), now
            elif user.is_copy:
                known.present[name] = user._replace(prints=user.prints & now.prints)
        known.removed = {name: each for name, each in known.removed.items() if self._theirs_of(each)}
        return kept


def _is_removal_of(removal: KnownUser, theirs: KnownUser) -> bool:
    """Whether this site has removed that very user, and not an earlier one of the same name."""
    return removal.is_copy != theirs.is_copy and removal.peer_removed_ns in (None, theirs.removed_ns)
