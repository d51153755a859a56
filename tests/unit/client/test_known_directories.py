"""What is known of directories after changes in them, and listings."""

from types import SimpleNamespace

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from wormfs.client.caches import known_directories
from wormfs.client.caches.caches import Caches
from wormfs.client.caches.known_directories import KEPT_MAX, KnownDirectories
from wormfs.client.options import ClientOptions
from wormfs.core.namespace.renaming import RENAME_EXCHANGE
from wormfs.rpc.stream_client import CallReply
from wormfs.rpc.v1 import filesystem_pb2 as fs
from wormfs.rpc.v1 import metadata_pb2 as md
from wormfs.rpc.v1 import types_pb2


def attributes(change: int, inode: int = 7) -> types_pb2.Attributes:
    return types_pb2.Attributes(inode=inode, change=change)


class Client:
    """The caches of a mount whose replies a test makes up. Its directory is inode 7."""

    def __init__(self) -> None:
        self.now_s, self.trusted_s = 100.0, 4.0
        session = SimpleNamespace(
            cacheable_s=lambda _: self.trusted_s, delegated=SimpleNamespace(contents={})
        )
        self.caches = Caches(session, SimpleNamespace(one_change_at_a_time=True), ClientOptions())
        self.kept = self.caches.directories = KnownDirectories(
            lambda: self.now_s, self.caches.holdings.changing, names=True
        )

    def begin(self, request):
        """Returns the function that ends the command."""
        pending = self.caches.command_begins(request)

        def end(message=None, *, refused=False):
            reply = None if message is None else CallReply(message, 0, 0)
            self.caches.command_ended(pending, request, reply, refused=refused)

        return end

    def making(self, name=b"a"):
        return self.begin(fs.MakeNodeRequest(parent=7, name=name))

    def removing(self, name=b"a"):
        return self.begin(fs.UnlinkRequest(parent=7, name=name))

    def recalled(self, *names, **fields):
        self.caches.recalled(md.Recall(inode=7, names=names, attributes=True, **fields))

    @property
    def change(self) -> int | None:
        entry = self.kept.attributes(7)
        return None if entry is None else entry.attributes.change

    def lacked(self, names: bytes = b"abcd") -> bytes:
        return bytes(each for each in names if self.kept.lacks(7, bytes([each])))


def made(change: int) -> md.FileMapReply:
    return md.FileMapReply(parent=attributes(change))


def moved(change: int, *touched: int) -> md.DirectoriesReply:
    return md.DirectoriesReply(parent=attributes(change), touched=touched)


@pytest.fixture
def client() -> Client:
    """It has made the directory, and the name "a" there with change 10."""
    client = Client()
    client.kept.made(7, 4.0)
    client.making()(made(10))
    assert (client.change, client.lacked()) == (10, b"bcd")
    return client


def test_a_reply_is_kept_as_long_as_it_is_trusted(client):
    client.now_s += 3
    assert client.kept.attributes(7).cache_s == 1.0
    client.making(b"b")(made(11))
    client.now_s += 3
    assert (client.change, client.lacked()) == (11, b"cd")
    client.trusted_s = 0.0
    client.making(b"c")(made(12))
    assert (client.change, client.lacked()) == (None, b"d")
    client.now_s += 1
    assert client.lacked() == b""


@pytest.mark.parametrize("is_sent_before", [True, False])
def test_a_new_lease_does_not_bring_back_the_names_of_an_old_one(client, is_sent_before):
    end = client.making(b"b") if is_sent_before else None
    client.now_s += 4
    (end or client.making(b"b"))(made(12))
    assert (client.change, client.lacked()) == (12, b"")


def test_a_refused_command_changes_nothing_and_a_lost_reply_leaves_nothing(client):
    client.removing()(refused=True)
    assert (client.change, client.lacked()) == (10, b"bcd")
    client.making(b"b")()
    assert (client.change, client.lacked()) == (None, b"")


def test_a_reply_without_the_directory_drops_its_attributes(client):
    client.begin(fs.LinkRequest(inode=8, parent=7, name=b"b"))(fs.AttrReply())
    assert (client.change, client.lacked()) == (None, b"cd")
    client.begin(fs.LinkRequest(inode=8, parent=7, name=b"c"))(fs.AttrReply(parent=attributes(12)))
    assert (client.change, client.lacked()) == (12, b"d")
    client.removing()(md.DirectoriesReply())  # as in a retry
    assert (client.change, client.lacked(b"a")) == (None, b"")


def test_of_replies_in_any_order_the_newest_counts(client):
    first, second = client.making(b"b"), client.making(b"c")
    second(made(12))
    first(made(11))
    assert client.change == 12


@pytest.mark.parametrize("how", ["moved", "set", "recalled"])
def test_a_reply_that_another_change_has_overtaken_is_not_kept(client, how):
    end = client.making(b"b")
    if how == "moved":
        client.begin(fs.RenameRequest(parent=1, name=b"x", new_parent=1, new_name=b"y"))(
            md.DirectoriesReply(parent=attributes(12, 1), touched=[7])
        )
    elif how == "set":
        client.begin(fs.SetAttrRequest(inode=7, mode=0))(fs.AttrReply())
    else:
        client.recalled(b"c")
    end(made(11))
    assert client.change is None


@pytest.mark.parametrize(("flags", "lacked"), [(0, b"acd"), (RENAME_EXCHANGE, b"cd")])
def test_a_rename_moves_the_name(client, flags, lacked):
    client.begin(fs.RenameRequest(parent=7, name=b"a", new_parent=7, new_name=b"b", flags=flags))(
        moved(11, 8)
    )
    assert client.lacked() == lacked


def test_a_rename_from_another_directory_removes_no_name_here(client):
    client.begin(fs.RenameRequest(parent=1, name=b"a", new_parent=7, new_name=b"b"))(
        md.DirectoriesReply(parent=attributes(11, 1), new_parent=attributes(11), touched=[8])
    )
    assert (client.change, client.lacked()) == (11, b"cd")


def test_names_that_are_made_during_a_listing_may_exist():
    client = Client()
    listing = client.kept.begin(7, lists=True)
    client.making()(made(10))
    client.recalled(b"b")
    assert client.lacked() == b""
    client.kept.listed(listing, [b"c"], 4.0)
    assert client.lacked() == b"d"


@pytest.mark.parametrize("how", ["recalled", "cleared"])
def test_replies_from_before_the_end_of_the_lease_tell_nothing(client, how):
    end, listing = client.making(b"b"), client.kept.begin(7, lists=True)
    client.recalled(data=True) if how == "recalled" else client.caches.clear()
    client.recalled(b"c")
    end(made(11))
    client.kept.listed(listing, [], 4.0)
    assert (client.change, client.lacked()) == (None, b"")


def test_a_directory_that_is_changed_already_is_not_known_as_empty():
    client = Client()
    client.making()(made(10))
    client.kept.made(7, 4.0)
    assert client.lacked() == b""


def test_a_directory_is_listed_ever_more_rarely_and_a_huge_one_not_for_ever(client):
    listed = {count: names for count in range(1, 1000) if (names := client.kept.not_found(8))}
    assert listed == {8: 512, 16: 1024, 32: 2048, 64: 4096, 128: 8192}
    assert not any(client.kept.not_found(7) for _ in range(100))  # its names are known


def test_directories_and_names_are_bounded(monkeypatch):
    monkeypatch.setattr(known_directories, "NAMES_MAX_BYTES", 3 * 101)
    client = Client()
    for inode in range(100, 101 + KEPT_MAX):
        client.kept.made(inode, 4.0)
    assert [client.kept.lacks(inode, b"a") for inode in (100, 101)] == [False, True]
    client.kept.made(7, 4.0)
    client.recalled(b"a", b"b", b"c", b"a")
    assert client.lacked() == b"d"
    client.recalled(b"e")
    assert client.lacked() == b""


class AnyOrder(RuleBasedStateMachine):
    """One directory under requests of ours whose replies come in any order, and changes of others.

    The master does each request at some moment between its start and its reply.
    """

    names = st.sampled_from([b"a", b"b", b"c"])

    def __init__(self) -> None:
        super().__init__()
        self.client = Client()
        self.there: set[bytes] = set()
        self.change = self.told = 1  # at the master; the newest that the client has heard of
        self.begun: list = []
        self.done: list = []
        self.client.kept.made(7, 4.0)

    @rule(name=names, removes=st.booleans(), is_lost=st.booleans())
    def begin_a_change(self, name, removes, is_lost):
        end = (self.client.removing if removes else self.client.making)(name)

        def perform():
            if (name in self.there) != removes:
                return lambda: end(refused=True)
            self.there ^= {name}
            change = self.change = self.change + 1

            def answer():
                end(None if is_lost else (moved if removes else made)(change))
                self.told = max(self.told, change)

            return answer

        self.begun.append(perform)

    @rule(lists=st.booleans())
    def begin_a_query(self, lists):
        kept = self.client.kept
        pending = kept.begin(7, lists=lists)

        def perform():
            names, found = sorted(self.there), attributes(self.change)
            return lambda: kept.listed(pending, names, 4.0) if lists else kept.described(pending, found, 4.0)

        self.begun.append(perform)

    @precondition(lambda self: self.begun)
    @rule(data=st.data())
    def perform(self, data):
        self.done.append(self.begun.pop(data.draw(st.integers(0, len(self.begun) - 1)))())

    @precondition(lambda self: self.done)
    @rule(data=st.data())
    def answer(self, data):
        self.done.pop(data.draw(st.integers(0, len(self.done) - 1)))()

    @rule(name=names, how=st.sampled_from(["plain", "described", "ends the lease"]))
    def change_by_another(self, name, how):
        self.there ^= {name}
        self.told = self.change = self.change + 1
        new = attributes(self.change) if how == "described" else None
        self.client.recalled(name, data=how == "ends the lease", new_attributes=new)

    @invariant()
    def nothing_is_old(self):
        assert not any(self.client.kept.lacks(7, name) for name in self.there)
        assert (self.client.change or self.told) >= self.told


TestAnyOrder = AnyOrder.TestCase
TestAnyOrder.settings = settings(max_examples=300, deadline=None)
