"""What two sites make of their users' changes, for any order of rounds and changes of roles."""

import hashlib
from contextlib import closing
from itertools import count
from random import Random
from unittest.mock import Mock

import pytest

from tests.unit.node.serving import open_machine
from wormfs.core import account_changes as changes
from wormfs.core.auth.accounts import Account
from wormfs.core.auth.rights import ApiKey, Rights, Role, ShareGrant
from wormfs.core.events import MirrorSet, MirrorSettingsSet, PeerSet, ShareMade
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.mirrors import Mirror, MirrorPeer, MirrorRole
from wormfs.core.objects.grantees import grantee_id
from wormfs.core.shares.share_access import decide_grant, decide_revoke
from wormfs.rpc.v1.mirror_link_pb2 import LinkAnswer, LinkOffer
from wormfs.workers.mirroring.known_users import stored_settings
from wormfs.workers.mirroring.settings import Settings
from wormfs.workers.mirroring.site import Site
from wormfs.workers.mirroring.users import MirroredUsers, confirm_users, withhold_secrets

ONE, TWO, OWN = 1, 2, 3  # the last share has no mirror
_numbers = count()


class End:
    """A site's master, without files and without a link."""

    def __init__(self, machine, *, is_first):
        self.machine = machine
        self.site = Site(machine, Mock(), Mock(), Mock())
        self.settings = Settings(self.site)
        self.site.log(*[ShareMade(each, f"s{each}", ROOT_INODE) for each in (ONE, TWO, OWN)])
        self.site.log(PeerSet(MirrorPeer("peer", b"", until_ns=int(not is_first), takes_users=not is_first)))
        for share in ONE, TWO:
            self.site.log(
                MirrorSet(Mirror(share, str(share), "peer", MirrorRole.SOURCE, with_users=is_first))
            )
            if not is_first:
                self.become_target(share)

    def become_target(self, share):
        self.site.update(share, role=MirrorRole.TARGET, shown=1)

    async def promote(self, share):
        await self.settings.enforce(share)
        self.site.update(share, role=MirrorRole.SOURCE, shown=0)

    def is_source(self, share):
        return self.site.mirror(share).role == MirrorRole.SOURCE

    def forget(self):
        """Leave the state as release 0.6.0 would have written it."""
        for share in ONE, TWO:
            stored = self.machine.read(lambda state, share=share: stored_settings(state, share))
            stored.ClearField("known")
            self.site.log(MirrorSettingsSet(share, stored.SerializeToString()))
            self.site.update(share, with_users=not self.site.mirrors.peers["peer"].takes_users)

    def add(self, name, *shares, role=Role.VIEWER):
        account = Account(name, "", self.machine.now_ns())
        rights = Rights(account.identity, role, False, tuple(map(ShareGrant, shares)))
        self.machine.change(lambda state: changes.decide_add_account(state, account, rights))
        return {self.set_password(name), self.make_key(f"{name}/first"), *shares}

    def remove(self, name):
        self.machine.change(lambda state: changes.decide_remove_account(state, name))

    def set_password(self, name, *, is_disabled=False):
        text = "" if is_disabled else f"$argon2-{next(_numbers)}"
        self.machine.change(lambda state: changes.decide_set_password(state, name, text))
        return text

    def make_key(self, name, **limits):
        secret = hashlib.sha256(b"%d" % next(_numbers)).hexdigest()
        key = ApiKey(name, secret, self.machine.now_ns(), 2**62, **limits)
        self.machine.change(lambda state: changes.decide_make_key(state, key))
        return secret

    def revoke_key(self, name):
        self.machine.change(lambda state: changes.decide_revoke_key(state, name))

    def grant(self, name, share, **terms):
        grant = ShareGrant(share, **terms)
        self.machine.change(lambda state: decide_grant(state, f"user/{name}", grant, only=False))

    def revoke(self, name, share):
        self.machine.change(lambda state: decide_revoke(state, f"user/{name}", state.shares.all[share]))

    def keys(self, name):
        return [each for each in self.machine.cluster.access.api_keys.values() if each.account == name]

    def has(self, name):
        """The password, the secrets of the keys, and the shares; of a read-only one its negative number."""
        if (account := self.machine.read(lambda state: state.accounts.get(name))) is None:
            return None
        grants = self.machine.cluster.access.rights[account.identity].shares
        shares = [-each.share if each.read_only else each.share for each in grants]
        return {account.password_hash, *[each.secret_hash for each in self.keys(name)], *shares} - {""}


class Pair:
    def __init__(self, a, b):
        self.a, self.b = a, b

    def ends(self, share):
        return (self.a, self.b) if self.a.is_source(share) else (self.b, self.a)

    async def round(self, *shares, loses_answer=False):
        """Returns the warnings."""
        warnings = ""
        for share in shares or (ONE, TWO):
            source, target = self.ends(share)
            sent, answer = source.settings.collect(share), LinkAnswer()
            if not target.is_source(share):
                warnings += await target.settings.follow(share, sent, answer)
                if not loses_answer:
                    confirm_users(source.site, share, sent, answer)
        return warnings

    async def promote(self, *shares):
        for share in shares or (ONE, TWO):
            await self.ends(share)[1].promote(share)

    async def fail_back(self, end, *shares):
        other = self.b if end is self.a else self.a
        for share in shares or (ONE, TWO):
            other.settings.collect(share)  # it has made offers meanwhile
            offer = LinkOffer(settings=end.settings.collect(share), gives_way=True)
            await other.settings.take_revocations(share, offer)
            end.site.log(end.settings.store_own(share))
            end.become_target(share)
        return await self.round(*shares)

    async def switch(self, *shares):
        for share in shares or (ONE, TWO):
            await self.round(share)
            source, target = self.ends(share)
            source.site.log(source.settings.store_own(share))
            source.become_target(share)
            await target.promote(share)
        return await self.round()

    def have(self, name):
        return self.a.has(name), self.b.has(name)


@pytest.fixture
def it(tmp_path):
    for name in "ab":
        (tmp_path / name).mkdir()
    with closing(open_machine(tmp_path / "a")) as a, closing(open_machine(tmp_path / "b")) as b:
        yield Pair(End(a, is_first=True), End(b, is_first=False))


def narrow_key(end):
    end.revoke_key("anna/first")
    end.make_key("anna/first", read_only=True)


def remove_and_add(end):
    end.remove("anna")
    end.add("anna", ONE)


REVOCATIONS = {
    "user": lambda end: end.remove("anna"),
    "user with a successor": remove_and_add,
    "key": lambda end: end.revoke_key("anna/first"),
    "narrowed key": narrow_key,
    "grant": lambda end: end.revoke("anna", ONE),
    "narrowed grant": lambda end: end.grant("anna", ONE, read_only=True),
    "changed password": lambda end: end.set_password("anna"),
    "disabled password": lambda end: end.set_password("anna", is_disabled=True),
}
revocations = pytest.mark.parametrize("revoke", REVOCATIONS.values(), ids=REVOCATIONS)


@revocations
@pytest.mark.parametrize("history", ["both shares", "one share", "paired by 0.6.0", "revoked under 0.6.0"])
async def test_what_the_promoted_site_revokes_stays_revoked_at_both(it, revoke, history):
    shares = (ONE,) if history == "one share" else (ONE, TWO)
    it.a.add("anna", ONE, TWO)
    await it.round()
    if history == "paired by 0.6.0":
        it.a.forget(), it.b.forget()
    await it.promote(*shares)
    revoke(it.b)
    wanted = it.b.has("anna")
    if history == "revoked under 0.6.0":
        it.a.forget(), it.b.forget()
    await it.round()
    assert it.b.has("anna") == wanted
    await it.fail_back(it.a, *shares)
    assert it.have("anna") == (wanted, wanted)
    assert await it.switch(*shares) == ""
    assert it.have("anna") == (wanted, wanted)


@revocations
@pytest.mark.parametrize("has_lost_answer", [False, True])
async def test_a_revocation_that_had_not_arrived_at_the_promotion_is_not_undone(it, revoke, has_lost_answer):
    before = it.a.add("anna", ONE, TWO)
    await it.round(loses_answer=has_lost_answer)
    revoke(it.a)
    revoked = before - (it.a.has("anna") or set())
    await it.promote()
    await it.fail_back(it.a)
    assert not any(revoked & (each or set()) for each in it.have("anna"))
    await it.switch()
    assert not any(revoked & (each or set()) for each in it.have("anna"))
    assert it.a.has("anna") == it.b.has("anna")


@revocations
async def test_what_the_admin_of_a_target_changes_lasts(it, revoke):
    before = it.a.add("anna", ONE, TWO)
    await it.round(ONE)
    revoke(it.b)
    wanted = it.b.has("anna")
    await it.round(), await it.round()
    assert it.a.has("anna") == before
    assert wanted == (it.b.has("anna") and it.b.has("anna") - {TWO})


@pytest.mark.parametrize("what", ["user", "key", "changed password"])
@pytest.mark.parametrize("is_promoted", [False, True])
async def test_a_revocation_holds_for_a_user_who_has_only_arrived_through_another_mirror(
    it, what, is_promoted
):
    await it.round()
    before = it.a.add("anna", ONE, TWO)
    it.a.settings.collect(TWO)  # this offer is lost
    await it.round(ONE)
    it.a.become_target(ONE)
    await it.b.promote(ONE)
    REVOCATIONS[what](it.a)
    revoked = before - (it.a.has("anna") or set())
    if is_promoted:
        await it.promote(TWO)
        await it.fail_back(it.a, TWO)
    await it.round()
    assert not any(revoked & (each or set()) for each in it.have("anna"))


async def test_a_promoted_site_sends_no_secret_that_opens_more_than_the_shares_that_go_along(it):
    anna = it.a.add("anna", ONE)
    await it.round()
    own = {"boss": it.b.add("boss", ONE, role=Role.ADMIN), "local": it.b.add("local", ONE, OWN)}
    await it.promote()
    carl = it.b.add("carl", ONE)
    it.b.grant("anna", OWN)
    secrets = {it.b.make_key("anna/second"), *own["boss"], *own["local"]} - {ONE, OWN}
    sent = it.b.settings.collect(ONE).SerializeToString()
    assert not [each for each in secrets if each.encode() in sent]
    await it.fail_back(it.a)
    assert [it.a.has(name) for name in ("anna", "boss", "carl", "local")] == [anna, None, carl, None]
    await it.switch()
    assert {name: it.b.has(name) for name in own} == own


async def test_a_promoted_site_can_keep_its_new_secrets_until_the_first_one_is_trusted(it):
    it.a.add("anna", ONE), it.a.add("bert", ONE)
    carl = it.a.add("carl", ONE)
    await it.round()
    await it.promote(ONE)
    it.b.site.update(ONE, with_users=False)
    narrow_key(it.b), it.b.set_password("anna"), it.b.remove("bert")
    wanted = it.b.has("anna")
    await it.fail_back(it.a, ONE)
    assert [it.a.has(name) for name in ("anna", "bert", "carl")] == [{ONE}, None, carl]
    it.b.site.update(ONE, with_users=True)
    await it.round()
    assert (it.have("anna"), it.have("bert")) == ((wanted, wanted), (None, None))


@revocations
async def test_a_revocation_arrives_from_a_promoted_site_that_sends_no_users(it, revoke):
    before = it.a.add("anna", ONE)
    await it.round()
    await it.promote(ONE)
    it.b.site.update(ONE, with_users=False)
    revoke(it.b)
    revoked = before - (it.b.has("anna") or set())
    await it.fail_back(it.a, ONE)
    await it.switch(ONE)
    assert revoked
    assert not any(revoked & (each or set()) for each in it.have("anna"))


async def test_after_a_promotion_no_answer_of_the_other_site_makes_it_send_a_secret(it):
    it.a.add("anna", ONE), it.a.add("bert", ONE)
    await it.round()
    withhold_secrets(it.b.site, ONE, withholds=True)
    await it.promote(ONE)
    narrow_key(it.b), it.b.set_password("anna"), it.b.remove("bert")
    wanted = it.b.has("anna")
    await it.fail_back(it.a, ONE)
    assert (it.a.has("anna"), it.have("bert")) == ({ONE}, (None, None))
    sent = it.b.settings.collect(ONE)
    for claim in LinkAnswer(), LinkAnswer(known=sent.known):
        confirm_users(it.b.site, ONE, sent, claim)
        for role in MirrorRole.YIELDING, MirrorRole.SOURCE:
            it.b.site.update(ONE, role=role)
            offer = it.b.settings.collect(ONE).SerializeToString()
            assert not [each for each in wanted - {ONE} if each.encode() in offer]
    withhold_secrets(it.b.site, ONE, withholds=False)
    await it.round()
    assert it.have("anna") == (wanted, wanted)


async def test_a_user_who_has_only_a_target_share_left_is_removed_when_the_roles_change(it):
    await it.round()
    anna = it.a.add("anna", ONE, TWO)
    await it.round(ONE)  # the other mirror is in a long transfer, and has not offered her
    it.a.become_target(ONE)
    await it.b.promote(ONE)
    it.a.remove("anna")
    assert "remove it at the source, too" in await it.round()
    assert it.have("anna") == (None, anna - {TWO})
    await it.switch(ONE)
    assert it.have("anna") == (None, None)


async def test_the_calls_of_release_0_6_0_still_work(it):
    anna = it.a.add("anna", ONE, TWO)
    assert not it.a.settings.collect(ONE, with_users=False).users
    assert await it.b.settings.follow(ONE, it.a.settings.collect(ONE, with_users=True)) == ""
    assert await MirroredUsers(it.b.site, TWO).follow(it.a.settings.collect(TWO).users) == ""
    assert it.b.has("anna") == anna


async def test_what_the_source_gives_again_arrives_again(it):
    wanted = it.a.add("anna", ONE, TWO)
    await it.round()
    for share in ONE, TWO:
        it.a.revoke("anna", share)
    await it.round()
    assert it.b.has("anna") is None
    it.a.grant("anna", ONE), it.a.grant("anna", TWO)
    await it.round()
    assert it.b.has("anna") == wanted
    it.a.remove("anna")
    wanted = it.a.add("anna", ONE, TWO)
    await it.round(loses_answer=True)
    assert await it.round() == ""
    assert it.b.has("anna") == wanted
    for with_users in False, True:
        it.a.site.update(ONE, with_users=with_users), it.a.site.update(TWO, with_users=with_users)
        await it.round()
        assert it.have("anna") == (wanted, wanted if with_users else None)


async def test_users_of_one_site_alone_and_its_admins_are_not_touched(it):
    own = {
        "boss": it.a.add("boss", ONE, role=Role.ADMIN),
        "chief": it.a.add("chief", ONE, role=Role.ADMIN),
    }
    own |= {"twin": it.a.add("twin", ONE), "local": it.a.add("local", OWN)}
    it.b.add("twin", ONE), it.b.add("local", ONE)
    assert "has a user of that name" in await it.round()
    await it.promote()
    it.b.set_password("twin"), it.b.remove("local"), it.b.remove("chief")
    it.b.set_password("boss", is_disabled=True), it.b.revoke_key("boss/first")
    twin = it.b.has("twin")
    assert "keeps what the source has revoked" in await it.fail_back(it.a)
    await it.switch()
    assert {name: it.a.has(name) for name in own} == own
    assert [it.b.has(name) for name in own] == [{ONE}, None, twin, None]


async def test_a_user_with_a_further_share_keeps_it_and_gets_no_secret_from_the_other_site(it):
    anna, _ = it.a.add("anna", ONE, OWN), it.a.add("bert", ONE, OWN)
    await it.round()
    await it.promote()
    it.b.remove("anna")
    it.b.set_password("bert"), it.b.revoke_key("bert/first"), it.b.make_key("bert/second")
    bert = it.b.has("bert")
    assert "set its password and keys there" in await it.fail_back(it.a)
    await it.switch()
    assert it.have("anna") == (anna - {ONE}, None)
    assert it.have("bert") == ({ONE, OWN}, bert)


async def test_a_target_of_release_0_6_0_does_not_bring_back_what_it_has_ignored(it):
    it.a.add("anna", ONE), it.a.add("bert", ONE)
    await it.round()
    await it.promote()
    it.b.remove("anna"), it.b.revoke_key("bert/first")
    wanted = it.b.has("bert")
    confirm_users(it.b.site, ONE, it.b.settings.collect(ONE), LinkAnswer())
    it.b.become_target(ONE)
    sent = it.a.settings.collect(ONE)
    sent.ClearField("known")
    await it.b.settings.follow(ONE, sent, LinkAnswer())
    assert (it.b.has("anna"), it.b.has("bert")) == (None, wanted)


def change_at_random(end, name, random):
    """Returns the password and secrets that it has revoked."""
    before = end.has(name)
    match random.randrange(8) if before else None:
        case None:
            end.add(name, ONE, TWO)
        case 0:
            end.remove(name)
        case 1 | 2:
            end.set_password(name, is_disabled=random.random() < 0.3)
        case 3 | 4 if end.keys(name):
            end.revoke_key(random.choice(end.keys(name)).name)
        case _:
            end.make_key(f"{name}/k{next(_numbers)}")
    return (before or set()) - (end.has(name) or set()) - {ONE, TWO}


@pytest.mark.parametrize("seed", [*range(4), 45, 51, 198, 249])
async def test_no_secret_comes_back_in_any_order_of_rounds_and_roles(it, seed):
    random, names, revoked, used_names = Random(seed), ["anna", "bert"], set(), []
    for _ in range(80):
        share, name = random.choice((ONE, TWO)), random.choice(names)
        sources = [each for each in (it.a, it.b) if each.is_source(share)]
        match random.randrange(6):
            case 0 | 1:
                end = random.choice(sources)
                if share in (end.has(name) or ()) or it.have(name) == (None, None):
                    if end.has(name) is None:  # a name that is used again could clash
                        names[names.index(name)] = name = f"user-{next(_numbers)}"
                        used_names.append(name)
                    revoked |= change_at_random(end, name, random)
            case 2 | 3:
                await it.round(share, loses_answer=random.random() < 0.3)
            case _ if len(sources) == 2:
                await it.fail_back(random.choice(sources), share)
            case 4 if it.ends(share)[1].machine.read(lambda state, n=share: state.mirrors.settings(n)):
                await it.promote(share)
            case _:
                await it.switch(share)
    for share in ONE, TWO:
        if it.a.is_source(share) and it.b.is_source(share):
            await it.fail_back(it.a, share)
    await it.round(), await it.round()
    assert revoked
    for name in used_names:
        assert not any(revoked & (each or set()) for each in it.have(name))


async def test_a_copy_inherits_no_policy_or_acl_of_a_user_who_was_removed_at_the_source(it):
    it.a.add("anna")  # a guest, who does not go along
    stored = it.a.machine.read(lambda state: grantee_id(state, "anna"))
    it.a.remove("anna")
    given = it.a.add("anna", ONE)
    for _ in range(2):
        assert await it.round() == ""
        assert it.have("anna") == (given, given)
        assert it.b.machine.read(lambda state: grantee_id(state, "anna")) != stored
