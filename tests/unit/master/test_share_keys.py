"""Who gets the keys of encrypted shares, and what is refused to older programs."""

from pathlib import Path

import pytest
import trio

from tests.unit.master.test_share_gate import ADMIN, FOLDER, World, shared
from wormfs.core.errors import ConfigError, InvalidError, NotSupportedError, UnavailableError
from wormfs.master import share_keys
from wormfs.node.admin.shares import create_share, rotate_key
from wormfs.rpc import methods as m
from wormfs.rpc.v1 import metadata_pb2 as md
from wormfs.rpc.v1 import shares_pb2 as pb
from wormfs.security.cluster_keys import ClusterKeys

pytestmark = pytest.mark.timeout(30)


async def encrypt(world: World, name: str) -> pb.Share:
    """Make an encrypted share at /NAME."""
    world.make(1, name.encode(), FOLDER)
    request = pb.CreateShareRequest(name=name, path=b"/" + name.encode(), encrypted=True)
    return await create_share(world.cluster, ADMIN, request)


async def test_a_machine_gets_the_keys_of_its_own_shares_only(tmp_path: Path) -> None:
    async with shared(tmp_path, ClusterKeys(tmp_path / "security")) as world:
        mine, other = await encrypt(world, "mine"), await encrypt(world, "other")
        assert mine.encrypted
        world.mark()
        await world.grant("mine")
        request = md.OpenSessionRequest(label="t", identity="client/laptop", share="mine", reads_sealed=True)
        async with (
            world.served.mount(session=False) as laptop,
            world.served.mount(session=False) as full,
        ):
            laptop.session = (await laptop.call(m.METADATA_OPEN_SESSION, request)).session_id
            got = (await laptop.call(m.METADATA_GET_SHARE_KEYS, md.GetShareKeysRequest())).keys
            assert [key.share for key in got] == [mine.number]
            opened = md.OpenSessionRequest(label="t", reads_sealed=True)
            full.session = (await full.call(m.METADATA_OPEN_SESSION, opened)).session_id
            got = (await full.call(m.METADATA_GET_SHARE_KEYS, md.GetShareKeysRequest())).keys
            assert [key.share for key in got] == [mine.number, other.number]
            assert len({key.secret for key in got}) == 2


async def test_older_programs_and_encrypted_shares_exclude_each_other(tmp_path: Path) -> None:
    async with shared(tmp_path, ClusterKeys(tmp_path / "security")) as world:
        async with world.served.mount() as older:
            with pytest.raises(NotSupportedError, match="older"):
                await encrypt(world, "early")
            closed = md.CloseSessionRequest(session_id=older.session)
            await older.call(m.METADATA_CLOSE_SESSION, closed)
        await encrypt(world, "late")
        async with world.served.mount(session=False) as older:
            with pytest.raises(NotSupportedError, match="upgrade"):
                await older.open_session()


async def test_only_encrypted_shares_have_a_key_to_replace(tmp_path: Path) -> None:
    async with shared(tmp_path) as world:
        with pytest.raises(ConfigError, match="folder"):
            await encrypt(world, "nowhere")
        with pytest.raises(InvalidError, match="not encrypted"):
            await rotate_key(world.cluster, ADMIN, pb.RotateKeyRequest(share="photos"))


async def test_no_share_depends_on_a_cluster_key_that_one_server_has_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(share_keys, "SPREAD_S", 0.2)
    keys, other = ClusterKeys(tmp_path / "1"), ClusterKeys(tmp_path / "2")
    async with shared(tmp_path, keys) as world:
        service = world.served.master.share_keys
        monkeypatch.setattr(world.served.nodes, "is_up", lambda _: True)
        assert service.missing_at(2, ()) == []
        with pytest.raises(UnavailableError, match="node 2"):
            await encrypt(world, "one")
        assert not world.served.machine.read(lambda state: state.share_keys.all)
        monkeypatch.setattr(share_keys, "SPREAD_S", 10)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(encrypt, world, "two")
            other.add(service.missing_at(2, other.numbers))
            service.missing_at(2, other.numbers)
        assert other.numbers == keys.numbers
        assert not service.lacking()
        assert not service.missing()
        (tmp_path / "1" / "sealing.json").write_text("damaged")
        assert service.missing()
