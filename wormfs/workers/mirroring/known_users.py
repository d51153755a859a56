"""What each end of a mirror remembers of the users who go along with it (docs/design/mirrors.md).

A user's password, keys and grant each have a *fingerprint*. A site remembers the fingerprints that both sites
have had, until neither has them. So it can tell what is new at one site from what the other one has revoked.
"""

import hashlib
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from wormfs.core.auth.accounts import removal_key
from wormfs.core.auth.identities import Kind
from wormfs.core.auth.rights import AccessTable, ApiKey, Rights, Role
from wormfs.core.errors import InvalidError
from wormfs.core.events import MirrorSet, MirrorSettingsSet
from wormfs.core.model.mirrors import MirrorPeer
from wormfs.core.shares.mirrored import is_removed
from wormfs.metadata.state.sqlite_state import SqliteState
from wormfs.rpc.access_messages import rights_record
from wormfs.rpc.v1 import mirror_link_pb2 as pb
from wormfs.workers.mirroring.site import Site

USERS_MAX = 1000
"""That one peer can make."""
KNOWN_MAX_BYTES = 448 << 10
"""About 40,000 keys. With the share's quotas and rules they are one entry of the log."""
GRANTED = b"g"
"""The fingerprint of having a grant at all. That of its terms begins with it."""


def _fingerprint(kind: bytes, *values: object) -> bytes:
    return kind + hashlib.sha256(" ".join(map(str, values)).encode()).digest()[:8]


def password_print(password_hash: str) -> bytes:
    """The fingerprint of a password. Hashes are salted, so a password that is set again has another one."""
    return _fingerprint(b"p", password_hash)


def key_print(key: ApiKey | pb.MirroredKey) -> bytes:
    """The fingerprint of a key. Keys never change, so a narrower one with the same name has another one."""
    found = key if isinstance(key, ApiKey) else key.key
    return _fingerprint(b"k", found.name, found.made_ns)


def grant_print(rights: Rights) -> bytes:
    """The fingerprint of the terms of the first grant."""
    user = rights.user and (rights.user.uid, rights.user.gid, *sorted(rights.user.groups))
    return _fingerprint(GRANTED, *rights.shares[0][1:], user)


def _prints(password_hash: str, keys: Iterable[ApiKey | pb.MirroredKey], rights: Rights) -> frozenset[bytes]:
    password = [password_print(password_hash)] if password_hash else []
    grant = [GRANTED, grant_print(rights)] if rights.shares else []
    return frozenset([*password, *map(key_print, keys), *grant])


def removed_ns(state: SqliteState, name: str) -> int:
    """When a user of this name was last removed; 0: never."""
    removal = state.accounts.login(removal_key(name))
    return 0 if removal is None else removal.made_ns


class KnownUser(NamedTuple):
    """A user as one site has it, or as that site remembers it."""

    name: str
    is_copy: bool
    """The other site has made the account here. Two accounts are one user if exactly one is a copy."""
    removed_ns: int = 0
    """As the function `removed_ns`. It tells an account from a later one of the same name."""
    prints: frozenset[bytes] = frozenset()
    """The fingerprints that it has. Of a remembered user: those that both sites have had."""
    unconfirmed: frozenset[bytes] = frozenset()
    """Further ones that were offered, and may or may not have arrived. In an offer: those that came through
    a mirror in the other direction, and were revoked before this mirror has sent them."""
    peer_removed_ns: int | None = None
    """The other site's `removed_ns`, once it has named the user."""

    def after_round(self, own: KnownUser, theirs: KnownUser) -> KnownUser:
        """What to remember when the two sites are known to have this."""
        prints = own.prints & theirs.prints | self.prints & (own.prints | theirs.prints)
        return self._replace(prints=prints, unconfirmed=frozenset(), peer_removed_ns=theirs.removed_ns)

    def offering(self, prints: frozenset[bytes]) -> KnownUser:
        """What to remember before these cross the link."""
        return self._replace(unconfirmed=prints - self.prints)


@dataclass(slots=True)
class KnownUsers:
    """By name. A name is in both if a new user has got it."""

    present: dict[str, KnownUser] = field(default_factory=dict)
    removed: dict[str, KnownUser] = field(default_factory=dict)

    @classmethod
    def of(cls, message: pb.KnownUsers) -> KnownUsers:
        """From its message."""
        return cls(
            *[{each.name: _record(each) for each in part} for part in (message.present, message.removed)]
        )

    @classmethod
    def offered_in(cls, sent: pb.ShareSettings) -> KnownUsers:
        """The users of a source. Release 0.6.0 names only those who have a grant."""
        if sent.HasField("known"):
            return cls.of(sent.known)
        found = cls()
        for user in sent.users:
            prints = _prints(user.password_hash, user.keys, rights_record(user.rights))
            found.present[user.name] = KnownUser(user.name, is_copy=False, prints=prints)
        return found

    def message(self) -> pb.KnownUsers:
        """Equal for equal users."""
        present, removed = [
            [_message(part[name]) for name in sorted(part)] for part in (self.present, self.removed)
        ]
        return pb.KnownUsers(present=present, removed=removed)


def _message(user: KnownUser) -> pb.KnownUser:
    values = user._asdict()
    values.update(prints=sorted(user.prints), unconfirmed=sorted(user.unconfirmed))
    return pb.KnownUser(**values)


def _record(message: pb.KnownUser) -> KnownUser:
    prints = frozenset(message.prints), frozenset(message.unconfirmed)
    peer_ns = message.peer_removed_ns if message.HasField("peer_removed_ns") else None
    return KnownUser(message.name, message.is_copy, message.removed_ns, *prints, peer_ns)


def stored_settings(state: SqliteState, share: int) -> pb.ShareSettings:
    """The quotas and rules that a target has received last, and the users that either end remembers."""
    return pb.ShareSettings.FromString(state.mirrors.settings(share))


class SiteUsers:
    """The users of this site as one mirror sees them, and what the mirror remembers of them."""

    def __init__(self, site: Site, share: int) -> None:
        self._site = site
        self._machine = site.machine
        self._share = share
        self._keys: tuple[AccessTable | None, dict[str, list[ApiKey]]] = None, {}
        self._of_targets: dict[int, KnownUsers] = {}

    @property
    def peer(self) -> MirrorPeer:
        """The other site."""
        return self._site.mirrors.peers[self._site.mirror(self._share).peer]

    @property
    def _table(self) -> AccessTable:
        return self._machine.keeper.identity.access.table

    def rights(self, name: str) -> Rights:
        """Of an account; none if there is no such account."""
        identity = f"{Kind.USER}/{name}"
        return self._table.rights.get(identity) or Rights(identity, Role.NONE, all_files=False)

    def grant(self, name: str) -> Rights:
        """The rights of an account without its grants for other shares."""
        rights = self.rights(name)
        return rights._replace(shares=tuple([each for each in rights.shares if each.share == self._share]))

    def has_further_rights(self, name: str) -> bool:
        """Whether the account has more here than the shares that go along, and a new user's role."""
        rights, peer, mirrors = self.rights(name), self.peer, self._site.mirrors.all
        is_copy, shares = name in peer.accounts, self._machine.keeper.identity.shares.all
        common = {
            share
            for share, each in mirrors.items()
            if each.peer == peer.id and not is_removed(each) and (is_copy or each.with_users)
        }
        has_own_shares = any(each.share in shares and each.share not in common for each in rights.shares)
        return rights.role > (Role.NONE if is_copy else Role.VIEWER) or rights.all_files or has_own_shares

    def may_send_secrets(self, name: str) -> bool:
        """The token's maker has only agreed to take users. It sends no secret that opens more here."""
        has_made_token = self.peer.until_ns > 0
        return not (has_made_token and self.has_further_rights(name))

    def granted(self) -> list[str]:
        """The names of the users who have a grant for the share."""
        identities = [each.partition("/") for each in self._table.rights]
        return [name for kind, _, name in identities if kind == Kind.USER and self.grant(name).shares]

    def keys(self, name: str) -> list[ApiKey]:
        """The keys of an account that may use the share."""
        if self._keys[0] is not self._table:
            self._keys = self._table, defaultdict(list)
            for key in self._table.api_keys.values():
                if key.share in (0, self._share):
                    self._keys[1][key.account].append(key)
        return self._keys[1].get(name, [])

    def password_hash(self, name: str) -> str | None:
        """None if there is no such account."""
        account = self._machine.read(lambda state: state.accounts.get(name))
        return None if account is None else account.password_hash

    def removed_ns(self, name: str) -> int:
        """As the function of this name."""
        return self._machine.read(partial(removed_ns, name=name))

    def now(self, name: str) -> KnownUser | None:
        """A user as it is here. None if there is none, or if it is that of an OpenID Connect provider."""
        account = self._machine.read(lambda state: state.accounts.get(name))
        if account is None or account.is_oidc:
            return None
        prints = _prints(account.password_hash, self.keys(name), self.grant(name))
        return KnownUser(name, name in self.peer.accounts, self.removed_ns(name), prints)

    def still(self, user: KnownUser) -> KnownUser | None:
        """A remembered user as it is now. None unless that very account exists."""
        now = self.now(user.name)
        return now if now and (now.is_copy, now.removed_ns) == (user.is_copy, user.removed_ns) else None

    # --- what is remembered -------------------------------------------------------------------

    def stored(self) -> pb.ShareSettings:
        """As `stored_settings`."""
        return self._machine.read(partial(stored_settings, share=self._share))

    def load(self) -> KnownUsers:
        """With what was revoked here meanwhile."""
        stored, is_source = self.stored(), not self._site.mirror(self._share).shown
        known = KnownUsers.of(stored.known) if stored.HasField("known") else self._assume(stored)
        for name, user in list(known.present.items()):
            if self.removed_ns(name) != user.removed_ns:
                known.removed[name] = known.present.pop(name)._replace(
                    prints=frozenset(), unconfirmed=frozenset()
                )
            elif user.unconfirmed and is_source and (now := self.still(user)):  # it may have arrived there
                known.present[name] = user._replace(prints=user.prints | user.unconfirmed - now.prints)
        return known

    def _assume(self, stored: pb.ShareSettings) -> KnownUsers:
        """Release 0.6.0 has remembered nothing, and has sent users only from the first source."""
        mirror, peer, known = self._site.mirror(self._share), self.peer, KnownUsers()
        was_promoted = stored.has_users and peer.takes_users and not mirror.shown
        names = [each for each in self.granted() if mirror.with_users or each in peer.accounts][:USERS_MAX]
        for user in filter(None, map(self.now, peer.accounts if was_promoted else names)):
            unsent = user._replace(prints=frozenset(), unconfirmed=user.prints)
            known.present[user.name] = unsent if was_promoted else user
        if was_promoted:
            self._site.log(MirrorSet(mirror._replace(with_users=True)))
            removals = self._machine.read(lambda state: state.accounts.removals())
            names = [each.address for each in removals if each.address not in peer.accounts]
            known.removed = {name: KnownUser(name, is_copy=True) for name in names}
        return known

    def store(self, known: KnownUsers) -> None:
        """Raises InvalidError."""
        stored, message = self.stored(), known.message()
        if message.ByteSize() > KNOWN_MAX_BYTES:
            raise InvalidError("the share's users have too many keys: revoke some, or set --no-users")
        if not stored.HasField("known") or stored.known != message:
            stored.known.CopyFrom(message)
            self._site.log(MirrorSettingsSet(self._share, stored.SerializeToString()))

    def received(self, name: str) -> frozenset[bytes]:
        """The passwords and keys that a user has in common with the peer through targets at this site."""
        found = set[bytes]()
        for grant in self.rights(name).shares:
            if self._site.mirrors.shown(grant.share) and self._site.mirror(grant.share).peer == self.peer.id:
                if grant.share not in self._of_targets:
                    self._of_targets[grant.share] = SiteUsers(self._site, grant.share).load()
                user = self._of_targets[grant.share].present.get(name)
                found.update(user.prints if user else ())
        return frozenset(each for each in found if not each.startswith(GRANTED))

    def of_other_mirrors(self, names: Iterable[str]) -> Iterator[tuple[SiteUsers, KnownUsers]]:
        """What other mirrors to the peer remember, if that may include one of these users."""
        peer, wanted = self.peer.id, [each.encode() for each in names]
        for mirror in list(self._site.mirrors.all.values()):
            if mirror.peer == peer and mirror.share != self._share:
                packed = self._machine.read(partial(_packed, share=mirror.share))
                if any(each in packed for each in wanted):  # to parse thousands of them would take long
                    users = SiteUsers(self._site, mirror.share)
                    yield users, users.load()


def _packed(state: SqliteState, share: int) -> bytes:
    return state.mirrors.settings(share)
