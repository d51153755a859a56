"""Changes of names under a condition: the master decides, whatever a client has cached."""

import pytest
import trio

from tests.unit.client.masters import masters
from wormfs.core.errors import ConditionError, InvalidError, ProtocolError
from wormfs.core.limits import ROOT_INODE as ROOT
from wormfs.core.namespace.conditions import VERSIONS_MAX, Condition, Versions, version_of
from wormfs.rpc import methods

FILE, DIRECTORY = 0o100644, 0o040755


async def make(fs, name, mode=FILE):
    return version_of((await fs.make_node(ROOT, name, mode, 0, 0)).attributes)


async def names(fs):
    return [name for name, _ in (await fs.readdir(ROOT, b"", 100)).entries]


async def test_of_many_renames_that_expect_one_version_one_is_done(tmp_path):
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        seen = Condition(match=Versions((await make(one.fs, b"f"),)))
        sources = {b"%d" % number: await make(one.fs, b"%d" % number) for number in range(6)}
        won = []

        async def replace(fs, name):
            try:
                await fs.rename(ROOT, name, ROOT, b"f", 0, condition=seen)
            except ConditionError:
                return
            won.append(name)

        async with trio.open_nursery() as nursery:
            for number, name in enumerate(sources):
                nursery.start_soon(replace, (one, two)[number % 2].fs, name)
        (winner,) = won
        assert (await two.fs.lookup(ROOT, b"f")).attributes.inode == sources[winner].inode
        assert await names(one.fs) == [*(name for name in sources if name != winner), b"f"]


async def test_a_removal_needs_the_version_of_now(tmp_path):
    async with masters(tmp_path) as made, made.mount("one") as one, made.mount("two") as two:
        for name, mode, remove in ((b"f", FILE, one.fs.unlink), (b"d", DIRECTORY, one.fs.rmdir)):
            old = await make(one.fs, name, mode)
            new = version_of((await two.fs.setattr(old.inode, uid=7)).attributes)
            for match in (Versions((old,)), Versions()):
                with pytest.raises(ConditionError):
                    await remove(ROOT, name, condition=Condition(match))
            with pytest.raises(InvalidError):
                await remove(ROOT, name, condition=Condition(Versions((new,) * (VERSIONS_MAX + 1))))
            await remove(ROOT, name, condition=Condition(Versions((old, new)), Versions((old,))))
        assert await names(two.fs) == []


async def test_an_older_master_refuses_a_change_with_a_condition(tmp_path):
    async with masters(tmp_path) as made, made.mount("one") as one:
        await make(one.fs, b"f")
        await make(one.fs, b"d", DIRECTORY)
        served = made.registries[0].by_number
        everything = dict(served)
        for new in (methods.METADATA_RENAME_IF, methods.METADATA_UNLINK_IF, methods.METADATA_REMOVE_DIR_IF):
            del served[new.number]
        condition = Condition(Versions())
        with pytest.raises(ProtocolError):
            await one.fs.unlink(ROOT, b"f", condition=condition)
        with pytest.raises(ProtocolError):
            await one.fs.rmdir(ROOT, b"d", condition=condition)
        with pytest.raises(ProtocolError):
            await one.fs.rename(ROOT, b"f", ROOT, b"g", 0, condition=condition)
        assert await names(one.fs) == [b"d", b"f"]
        served.update(everything)
