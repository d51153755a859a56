"""Snapshots of shares among those of the cluster, while shares come and go; and the diffs between them.

A diff that is derived from the undo records must find what a walk of both whole trees finds.
"""

import stat
from contextlib import suppress
from types import SimpleNamespace

import pytest
import trio

from tests.property.test_snapshots import REFUSALS, Model
from tests.support.run.sampling import rounds
from wormfs.core.content.writing import decide_free_orphan
from wormfs.core.limits import NUMBER_MAX, ROOT_INODE
from wormfs.core.model.snapshot_inodes import number_in, real_inode
from wormfs.core.namespace import changes, snapshots
from wormfs.core.namespace.renaming import decide_rename
from wormfs.core.shares import membership
from wormfs.core.state import Decision
from wormfs.master.pacer import Pacer
from wormfs.master.snapshots import changed_names as module
from wormfs.master.snapshots.comparing import pairs
from wormfs.master.snapshots.space import freed_bytes
from wormfs.metadata.state.undo_records import TABLES


class ShareModel(Model):
    def __init__(self, seed):
        super().__init__(seed)
        self.taken = {}
        self.machine = SimpleNamespace(
            read=lambda question: question(self.state),
            request_count=0,
            walked_s=0,
            log=SimpleNamespace(confirm=trio.lowlevel.checkpoint),
        )
        for name in ("x", "y"):
            self.take(membership.decide_make_share(self.state, name, self.folder(name.encode())))
        self.mark()

    def mark(self):
        while self.take(membership.decide_mark_page(self.state, 2)).events:
            pass

    def root_of(self, share):
        return self.state.shares.all[share].inode if share else ROOT_INODE

    def top(self, name):
        return number_in(self.taken[name].number, self.root_of(self.taken[name].share))

    def change_directories(self):
        """Within one share, where renames succeed."""
        top = self.root_of(self.random.choice([0, *self.state.shares.all]))
        parent, other = (self.any_inode(stat.S_IFDIR, top) for _ in range(2))
        name, new_name = self.random.choices([b"a", b"b", b"c"], k=2)
        if self.random.randrange(3):
            flags = self.random.choice([0, 0, 2])
            self.do(decide_rename, parent=parent, name=name, new_parent=other, new_name=new_name, flags=flags)
        else:
            self.do(changes.decide_make_node, parent=parent, name=name, mode=stat.S_IFDIR, uid=0, gid=0)

    def change_shares(self):
        state = self.state
        if len(state.shares.all) > 2:
            share = state.shares.all[self.random.choice(list(state.shares.all))]
            self.take(
                Decision(
                    (*snapshots.deleted_with(state, share), *membership.decide_remove_share(share).events)
                )
            )
        else:
            row = self.row(self.any_inode(stat.S_IFDIR))
            self.take(membership.decide_make_share(state, f"n{self.at.sequence}", row))
        self.mark()

    def change_snapshots(self):
        if self.random.randrange(9) < len(self.dumps):
            self.delete(self.random.choice(list(self.dumps)))
            return
        name, share = f"s{self.at.sequence}", self.random.choice([0, *self.state.shares.all])
        self.take(snapshots.decide_take(self.state, name, wanted=snapshots.Wanted(share)))
        self.taken[name], self.dumps[name] = (
            self.state.snapshots.of(share).by_name[name],
            self.dump(self.root_of(share)),
        )

    def delete(self, name):
        top = self.top(name)
        self.take(snapshots.decide_delete(self.state, name, self.taken.pop(name).share))
        del self.dumps[name]
        assert self.state.inodes.get(top) is None

    def check(self):
        super().check()
        for snapshot in self.taken.values():
            for _, row in self.tree(ROOT_INODE):
                shown = self.state.inodes.get(number_in(snapshot.number, row.inode))
                if shown is not None and snapshot.share and shown.share != snapshot.share:
                    assert self.state.kept.row_in(snapshot, row.inode) is None  # it is another share's slot
                    assert shown.share == row.share

    def check_space(self):
        """As in Model. A file that has left its share with its last name there may be kept needlessly."""
        for inode in self.state.inodes.orphans(0, 1000):
            self.take(decide_free_orphan(self.state, inode))
        while self.take(snapshots.decide_purge(self.state, 7)).events:
            pass
        for each in self.all_stripes():
            inode = real_inode(each.inode)
            shown = [
                number_in(taken.number, inode)
                for taken in self.state.snapshots.showing(self.state.kept.share_of(inode))
            ]
            owners = [number for number in (inode, *shown) if self.state.inodes.get(number)]
            ids = {
                s.stripe_id
                for number in owners
                for s in self.state.content.stripes_from(number, 0, -1, NUMBER_MAX)
            }
            assert each.stripe.stripe_id in ids

    def stored_bytes(self):
        stripes = {each.stripe.stripe_id: each.stripe.length_bytes for each in self.all_stripes()}
        query = "SELECT coalesce(sum(length_bytes), 0) FROM kept_extents"
        return sum(stripes.values()) + self.state.connection.execute(query).fetchone()[0]

    async def check_freed(self, name):
        self.check_space()
        before = self.stored_bytes()
        promised = await freed_bytes(self.machine, Pacer(self.machine), self.taken[name].number)
        self.delete(name)
        self.check_space()
        assert before - self.stored_bytes() == promised

    async def check_diff(self):
        share = self.random.choice([0, *self.state.shares.all])
        root = self.root_of(share)
        fitting = [each for each in self.state.snapshots.showing(share) if self.state.kept.row_in(each, root)]
        if not fitting:
            return
        old, new = self.random.choices(fitting, k=2)
        path = self.random.choice([b"", b"", b"/a", b"/b"])
        trees = [dict(self.tree(number_in(each.number, root))) for each in (old, new)]
        tops = [tree.get(path) for tree in trees]
        async with module.changed_names(self.machine, old, new) as changed:
            quick, whole = (
                [(each.path, each.leaves) for each in pairs(self.machine, *tops, how) if each.differs]
                for how in (changed, None)
            )
            assert quick == whole
            if all(top is not None and top.is_dir for top in tops):
                await changed.follow_moves(*tops)
                self.check_moves(changed, tops)

    def check_moves(self, changed, tops):
        """Applied to the old tree, the changes must give the new one."""
        tree, wanted = ({path[1:]: version(row) for path, row in self.tree(top.inode)} for top in tops)
        held = {}
        for inode, path in changed.moved():
            below = [each for each in tree if (each + b"/").startswith(path + b"/")]
            held[inode] = {each[len(path) :]: tree.pop(each) for each in below}
        for pair in pairs(self.machine, *tops, changed):
            if pair.has_moved and not pair.leaves:
                assert pair.path not in tree
                tree |= {
                    pair.path + below: has for below, has in held.pop(real_inode(pair.new.inode)).items()
                }
            if pair.new is None and (pair.leaves or not pair.is_dir):
                assert tree.pop(pair.path) == version(pair.old)
            elif pair.new is not None and not pair.leaves:
                assert tree.get(pair.path) == (pair.old and version(pair.old))
                tree[pair.path] = version(pair.new)
        assert (tree, held) == (wanted, {})


def version(row):
    return real_inode(row.inode), row.change


@pytest.mark.parametrize("seed", range(rounds(8, 200)))
async def test_each_share_keeps_its_own_past(seed, monkeypatch):
    if seed % 2:
        for name in ("PAGE", "_SCANNED_NAMES", "_FEW_INODES"):
            monkeypatch.setattr(module, name, 1)
    model = ShareModel(seed)
    steps = [
        model.change_names,
        model.change_directories,
        model.change_file,
        model.upkeep,
        model.change_snapshots,
        model.change_shares,
    ]
    for number in range(500):
        with suppress(*REFUSALS):
            model.random.choices(steps, [8, 6, 12, 4, 3, 0.5])[0]()
        if number % 10 == 0:
            await model.check_diff()
        if number % 50 == 0:
            model.check()
    while model.dumps:
        await model.check_freed(model.random.choice(list(model.dumps)))
        model.check()
    model.check_space()
    for table in TABLES:
        assert model.state.connection.execute(f"SELECT * FROM kept_{table.name}").fetchall() == []
