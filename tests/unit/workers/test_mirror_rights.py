"""At no moment of a transfer or a restore can a user read what the original has never shown to that user."""

import stat
from contextlib import aclosing
from itertools import count

import pytest

from tests.support.files.acls import acl
from tests.unit.workers.two_sites import SHARE, two_sites
from wormfs.core.auth.permissions import READ, SEARCH, User, may_access
from wormfs.core.limits import ROOT_INODE
from wormfs.core.model.inode_flags import APPEND_ONLY, IMMUTABLE
from wormfs.master.snapshots.tree_copy import TreeCopy

BOB = User(1000, 1000, frozenset({1000}))
BOB_READS = acl("u::rwx,u:1000:r-x,g::r-x,m::r-x,o::---")
SECRET = b"secret"


def secrets_for_bob(site):
    """The paths of the working tree, as a snapshot would keep it, at which Bob can open a secret."""

    def below(state, row, path):
        if row.is_dir and may_access(BOB, row, SEARCH):
            for name, child in state.names.listing(row.inode, b"", 100):
                yield from below(state, child, path + b"/" + name)
        elif row.is_file and may_access(BOB, row, READ):
            held = b"".join(data for _, data, _ in state.content.inline_ranges(row.inode, 0, 1 << 20))
            yield from [path] if SECRET in held or SECRET in path else []

    top = site.site.share(SHARE).inode
    return site.machine.read(lambda state: list(below(state, state.inodes.get(top), b"")))


async def nothing(_):
    pass


async def private_top(a):
    await a.setattr("", mode=0o700)
    await a.write("secret", SECRET)


async def top_with_acl(a):
    await a.setattr("", access_acl=acl("u::rwx,u:1000:---,g::r-x,m::r-x,o::r-x"))
    await a.write("secret", SECRET)


async def public_directory(a):
    await a.mkdir("d")
    await a.write("d/file", b"public")


async def directory_closes(a):
    await a.setattr("d", mode=0o700)
    await a.write("d/secret", SECRET)


async def file_closes(a):
    await a.setattr("d/file", mode=0o600)
    await a.write("d/file", SECRET)


async def directory_of_bob(a):
    await a.mkdir("d", 0o700)
    await a.setattr("d", uid=BOB.uid)


async def owner_changes(a):
    await a.setattr("d", uid=5)
    await a.write("d/secret", SECRET)


async def default_acl(a):
    await a.mkdir("d")
    await a.setattr("d", default_acl=BOB_READS)


async def without_the_inherited_acl(a):
    await a.write("d/secret", SECRET, 0o640)
    await a.mkdir("d/e", 0o750)
    for path in "d/secret", "d/e":
        await a.setattr(path, access_acl=b"")
    await a.write("d/e/secret", SECRET)


async def setgid(a):
    await a.mkdir("d")
    await a.setattr("d", mode=0o2755, gid=BOB.gid)


async def without_the_inherited_group(a):
    await a.write("d/secret", SECRET, 0o640)
    await a.setattr("d/secret", gid=0)


async def private_directory(a):
    await a.mkdir("z", 0o700)
    await a.mkdir("z/inner")
    await a.write("z/inner/secret", SECRET)
    await a.write("z/file", SECRET + bytes(5000) + b"public")


async def directory_opens(a):
    await a.remove("z/inner/secret")
    await a.remove("z/file")
    await a.setattr("z", mode=0o755)


async def directory_moves_out(a):
    await a.remove("z/inner/secret")
    await a.rename("z/inner", "inner")


async def file_moves_out(a):
    await a.write("z/file", b"public")
    await a.rename("z/file", "file")


CASES = [
    (nothing, private_top),
    (nothing, top_with_acl),
    (public_directory, directory_closes),
    (public_directory, file_closes),
    (directory_of_bob, owner_changes),
    (default_acl, without_the_inherited_acl),
    (setgid, without_the_inherited_group),
    (private_directory, directory_opens),
    (private_directory, directory_moves_out),
    (private_directory, file_moves_out),
]


def watch(site):
    """Collects what Bob can read after each entry of the log."""
    seen, log = set(), site.machine._sequencer
    append = log.append

    def watched(*arguments):
        append(*arguments)
        seen.update(secrets_for_bob(site) if site.site.mirrors.all else ())

    log.append = watched
    return seen


@pytest.mark.parametrize(("before", "change"), CASES, ids=[each.__name__ for _, each in CASES])
async def test_a_working_tree_never_has_wider_rights_than_its_source(tmp_path, before, change):
    async with two_sites(tmp_path) as (a, b):
        seen = watch(b)
        if before is not nothing:
            await before(a)
            await a.send(b)
        await change(a)
        await a.world.closed()
        assert secrets_for_bob(a) == []
        await a.send(b)
        assert seen == set()
        assert await b.tree() == await a.tree()
        assert await a.differences(b) == []


async def test_a_target_is_private_until_its_first_copy_is_complete(tmp_path):
    async with two_sites(tmp_path) as (a, b):
        await public_directory(a)
        for records in count():
            if await a.send(b, records):
                break
            assert stat.S_IMODE((await b.stat()).mode) == 0o700
        assert await b.tree() == await a.tree()


@pytest.mark.parametrize("opens", [True, False])
async def test_a_restore_never_has_wider_rights_than_either_state(tmp_path, opens):
    async with two_sites(tmp_path) as (a, _):
        await private_directory(a)
        private = await a.site.take(SHARE)
        await directory_opens(a)
        public = await a.site.take(SHARE)
        seen = watch(a)
        for now, wanted in [(public, private), (None, public)][: 1 + opens]:
            tops = a.site.top_in(now or await a.site.take(SHARE)), a.site.top_in(wanted)
            copy = TreeCopy(a.machine, a.master, ROOT_INODE, a.path, is_restore=True)
            async with aclosing(copy.run(*tops)) as reports:
                assert [each async for report in reports for each in report.problems] == []
        assert seen == set()
        assert stat.S_IMODE((await a.stat("z")).mode) == (0o755 if opens else 0o700)


@pytest.mark.parametrize(("flags", "path"), [(APPEND_ONLY, "z/file"), (IMMUTABLE, "z/inner/secret")])
async def test_a_restore_does_not_fill_a_directory_whose_flag_keeps_it_open(tmp_path, flags, path):
    async with two_sites(tmp_path) as (a, _):
        await private_directory(a)
        private = await a.site.take(SHARE)
        await a.rename(path, "only-copy")
        await a.setattr("only-copy", mode=0o600)
        await a.remove("z/file" if flags == IMMUTABLE else "z/inner/secret")
        await a.setattr("z", mode=0o755)
        await a.setattr("z", flags=flags)
        tops = a.site.top_in(await a.site.take(SHARE)), a.site.top_in(private)
        async with aclosing(
            TreeCopy(a.machine, a.master, ROOT_INODE, a.path, is_restore=True).run(*tops)
        ) as run:
            problems = [each async for report in run for each in report.problems]
        assert secrets_for_bob(a) == []
        assert await a.names() == ["only-copy", "z"]
        assert problems[-1].startswith(f"{a.path.decode()}/z: ")
