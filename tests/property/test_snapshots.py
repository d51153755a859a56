"""Random changes of names and content, while snapshots come and go. Each must show what was there.

The model of a snapshot is a dump of the real tree, made when the snapshot was taken.
"""

import stat
from collections.abc import Callable, Iterator
from contextlib import suppress
from random import Random

import pytest

from tests.support.run.sampling import rounds
from tests.unit.core.content.test_writing import FileWorld
from tests.unit.core.memory_state import STRIPE_BYTES
from wormfs.core.content import writing
from wormfs.core.content.cloning import decide_clone
from wormfs.core.content.copying import decide_copy
from wormfs.core.errors import DataLossError, WormError
from wormfs.core.events import FeaturesEnabled, NewFormatUsed, NumbersSkipped
from wormfs.core.features import Feature
from wormfs.core.layout.file_map import WrittenStripe
from wormfs.core.layout.owners import chunk_key
from wormfs.core.limits import FILE_SIZE_MAX_BYTES, NUMBER_MAX, ROOT_INODE
from wormfs.core.model.patches import overlay_index, pack
from wormfs.core.model.records import FileStripe, InlineRange, Inode, RangePatches
from wormfs.core.model.snapshot_inodes import MADE_UP, Shown, real_inode, slot_of
from wormfs.core.namespace import changes, snapshots
from wormfs.core.namespace.renaming import decide_rename
from wormfs.core.placement.moving import Move, decide_adopt_chunks
from wormfs.core.state import Decision
from wormfs.metadata.state.checks import check_namespace
from wormfs.metadata.state.undo_records import TABLES

NAMES = [b"a", b"b", b"c", b"d"]
Dump = dict[bytes, object]


class Model(FileWorld):
    def __init__(self, seed: int) -> None:
        super().__init__()
        self.apply(NewFormatUsed(), FeaturesEnabled((Feature.DENSE_OVERLAYS,)))
        self.random = Random(seed)
        self.dumps: dict[str, Dump] = {}
        self.first_ids: dict[int, int] = {}  # of stripes that the mover wrote anew
        self.chunks: dict[
            int, tuple[int, tuple[int, ...]]
        ] = {}  # by stripe id: the file in their name, disks
        self.granted: list[int] = []

    def take(self, decision: Decision) -> Decision:
        self.apply(*decision.events)
        return decision

    def tree(self, inode: int, path: bytes = b"") -> Iterator[tuple[bytes, Inode]]:
        yield path, self.row(inode)
        if self.row(inode).is_dir:
            for name, child in self.state.names.listing(inode, b"", 100):
                assert self.state.names.get(inode, name) == child.inode
                yield from self.tree(child.inode, path + b"/" + name)

    def top(self, name: str) -> int:
        return Shown(ROOT_INODE, slot_of(self.state.snapshots.by_name[name].number)).number

    def dump(self, top: int) -> Dump:
        content, inodes = self.state.content, self.state.inodes
        found: Dump = {}
        for path, row in self.tree(top):
            stripes = list(content.stripes_from(row.inode, 0, -1, NUMBER_MAX))
            for each in stripes:
                assert (chunk_key(row.inode, each, 0).file, each.disks) == self.chunks[each.stripe_id]
                assert not any(self.state.garbage.has(disk, each.stripe_id) for disk in each.disks)
            found[path] = (
                row._replace(inode=real_inode(row.inode), parent=0, birth_ns=0),
                [(name, inodes.xattr(row.inode, name)) for name in inodes.xattr_names(row.inode)],
                [
                    (s.index, self.first_ids.get(s.stripe_id, s.stripe_id), s.valid_bytes, s.holes)
                    for s in stripes
                ],
                content.patches(row.inode, 0, NUMBER_MAX),
                content.inline_ranges(row.inode, 0, FILE_SIZE_MAX_BYTES),
            )
        return found

    def any_inode(self, kind: int, top: int = ROOT_INODE) -> int:
        rows = [row for _, row in self.tree(top) if stat.S_IFMT(row.mode) == kind]
        return self.random.choice(rows).inode if rows else NUMBER_MAX >> 20

    def place(self, prefix: str = "") -> dict[str, int | bytes]:
        return {f"{prefix}parent": self.any_inode(stat.S_IFDIR), f"{prefix}name": self.random.choice(NAMES)}

    def any_source(self) -> int:
        return self.any_inode(stat.S_IFREG, self.random.choice([ROOT_INODE, *map(self.top, self.dumps)]))

    def do(self, rule: Callable[..., Decision], **fields: object) -> None:
        self.take(rule(self.state, self.next(), **fields))

    def new_stripe(self, inode: int) -> int:
        self.inode = inode
        (stripe_id,) = self.allocate()
        self.chunks[stripe_id] = inode, (1, 2, 3, 4, 5, 6)
        return stripe_id

    def change_names(self) -> None:
        pick = self.random.randrange(9)
        if pick < 4:
            granted = changes.Granted(self.granted.pop(), 0) if self.granted else None
            mode = stat.S_IFDIR if pick == 0 else stat.S_IFREG
            self.do(changes.decide_make_node, mode=mode, uid=0, gid=0, granted=granted, **self.place())
        elif pick == 4:
            self.do(changes.decide_link, inode=self.any_inode(stat.S_IFREG), **self.place())
        elif pick == 5:
            self.do(decide_rename, flags=self.random.choice([0, 0, 2]), **self.place(), **self.place("new_"))
        elif pick == 6:
            first = self.state.inodes.next_number
            self.granted = [first, first + 1, first + 2]
            self.apply(NumbersSkipped(first + 2))
        else:
            self.do(changes.decide_unlink if pick == 7 else changes.decide_remove_dir, **self.place())

    def change_file(self) -> None:
        random, inode = self.random, self.any_inode(stat.S_IFREG)
        index, offset = random.randrange(3), random.randrange(3) * STRIPE_BYTES + random.randrange(3) * 4096
        commit = {"session_id": self.session, "inode": inode, "size_bytes": 3 * STRIPE_BYTES}
        match random.randrange(10):
            case 0 | 1:
                stripe = WrittenStripe(index, self.new_stripe(inode), STRIPE_BYTES, STRIPE_BYTES)
                self.do(writing.decide_commit_write, stripes=[stripe], **commit)
            case 2:
                self.do(
                    writing.decide_commit_write,
                    inline=[InlineRange(offset, random.randbytes(5000))],
                    **commit,
                )
            case 3:
                number = random.randrange(4)
                overlay = WrittenStripe(overlay_index(0, number), self.new_stripe(inode), 100, 100)
                patches = [RangePatches(index, pack([(10, 100, number, 0)]))]
                commit["replaces_ranges"] = random.random() < 0.3
                self.do(writing.decide_commit_write, stripes=[overlay], patches=patches, **commit)
            case 4:
                self.do(changes.decide_set_attr, inode=inode, size_bytes=offset)
            case 5:
                self.do(
                    writing.decide_punch, inode=inode, offset_bytes=offset, length_bytes=4096, size_bytes=0
                )
            case 6:
                self.do(
                    changes.decide_set_xattr, inode=inode, name=NAMES[index], value=random.randbytes(index)
                )
            case 7:
                self.do(changes.decide_remove_xattr, inode=inode, name=NAMES[index])
            case 8:
                source = {"source": self.any_source(), "source_offset_bytes": 0, "length_bytes": STRIPE_BYTES}
                self.do(decide_copy, inode=inode, offset_bytes=index * STRIPE_BYTES, **source)
            case _ if (source_inode := self.any_source()) >= MADE_UP:
                self.do(decide_clone, source=source_inode, replace=True, **self.place())

    def all_stripes(self) -> list[FileStripe]:
        return self.state.content.stripes_after((0, 0), 10_000)

    def upkeep(self) -> None:
        pick = self.random.randrange(4)
        if pick == 0:
            for inode in self.state.inodes.orphans(0, 10):
                self.take(writing.decide_free_orphan(self.state, inode))
        elif pick == 1:
            self.take(snapshots.decide_purge(self.state, self.random.randint(1, 8)))
        elif stripes := self.all_stripes():
            inode, old = self.random.choice(stripes)
            if pick == 2:
                moves = [Move(0, old.disks[0], old.disks[0] + 10)]
                self.take(
                    decide_adopt_chunks(
                        self.state, inode=inode, index=old.index, stripe_id=old.stripe_id, moves=moves
                    )
                )
                self.chunks[old.stripe_id] = (
                    self.chunks[old.stripe_id][0],
                    (moves[0].new_disk, *old.disks[1:]),
                )
                return
            new_id = self.new_stripe(inode)
            self.first_ids[new_id] = self.first_ids.get(old.stripe_id, old.stripe_id)
            ids = {"old_stripe_id": old.stripe_id, "new_stripe_id": new_id}
            self.take(
                writing.decide_replace_stripe(
                    self.state, inode=inode, holder=self.session, index=old.index, **ids
                )
            )

    def change_snapshots(self) -> None:
        if self.random.randrange(5) < len(self.dumps):
            self.delete(self.random.choice(list(self.dumps)))
        else:
            name = f"s{self.at.sequence}"
            self.dumps[name] = self.dump(ROOT_INODE)
            self.take(snapshots.decide_take(self.state, name))

    def delete(self, name: str) -> None:
        top = self.top(name)
        self.take(snapshots.decide_delete(self.state, name))
        del self.dumps[name]
        assert self.state.inodes.get(top) is None

    def check(self) -> None:
        self.dump(ROOT_INODE)
        for name, dump in self.dumps.items():
            assert self.dump(self.top(name)) == dump, name
        assert list(check_namespace(self.state)) == []

    def check_space(self) -> None:
        """After all purges, each stripe that no path leads to is garbage."""
        for inode in self.state.inodes.orphans(0, 1000):
            self.take(writing.decide_free_orphan(self.state, inode))
        while self.take(snapshots.decide_purge(self.state, 7)).events:
            pass
        tops = [ROOT_INODE, *map(self.top, self.dumps)]
        rows = [row for top in tops for _, row in self.tree(top)]
        needed = {
            s.stripe_id for row in rows for s in self.state.content.stripes_from(row.inode, 0, -1, NUMBER_MAX)
        }
        assert {each.stripe.stripe_id for each in self.all_stripes()} == needed
        for stripe_id, (file, disks) in self.chunks.items():
            if stripe_id not in needed and self.state.allocations.get(stripe_id) is None:
                assert self.state.garbage.page(disks[1], stripe_id - 1, 1)[0][:2] == (file, stripe_id)


@pytest.mark.parametrize("seed", range(rounds(8, 300)))
def test_snapshots_hold_what_they_held_and_free_the_rest(seed: int) -> None:
    model = Model(seed)
    steps = [model.change_names, model.change_file, model.upkeep, model.change_snapshots]
    for number in range(500):
        with suppress(*REFUSALS):
            model.random.choices(steps, [4, 8, 3, 1])[0]()
        if number % 25 == 0:
            model.check()
        if number % 250 == 249:
            model.check_space()
    while model.dumps:
        model.delete(model.random.choice(list(model.dumps)))
        model.check_space()
        model.check()
    for table in TABLES:
        assert model.state.connection.execute(f"SELECT * FROM kept_{table.name}").fetchall() == []


REFUSALS = [kind for kind in WormError.__subclasses__() if kind is not DataLossError]
