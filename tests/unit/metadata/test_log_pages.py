"""What is read at once from the log in etcd fits a message, however full its batches are."""

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from wormfs.etcd.channel import MESSAGE_MAX_BYTES
from wormfs.etcd.types import Operation
from wormfs.metadata.log.etcd import ENTRY_MAX_BYTES, PAGE_BATCHES, EtcdLog
from wormfs.metadata.log.etcd_keys import EtcdKeys
from wormfs.rpc.v1 import etcd_pb2, replication_pb2

pytestmark = pytest.mark.timeout(30)


class SilentEtcd:
    """Keeps the changes of the first transaction, and never answers."""

    def __init__(self) -> None:
        self.changes: Sequence[Operation] = []
        self.asked = trio.Event()

    async def quick_txn(self, _: object, changes: Sequence[Operation], *__: object, **___: object) -> None:
        self.changes = changes
        self.asked.set()
        await trio.sleep_forever()


@pytest.mark.parametrize("entry_bytes", [100, 5000, ENTRY_MAX_BYTES])
async def test_a_page_of_full_batches_fits_a_message(entry_bytes: int, autojump_clock: object) -> None:
    local: Any = SimpleNamespace(last_sequence=0)
    mastership: Any = SimpleNamespace(is_sure=lambda: True, ended="", epoch=1, moved=trio.sleep_forever)
    etcd: Any = SilentEtcd()
    log = EtcdLog(local, etcd, EtcdKeys("cluster"), mastership, b"")
    payload = bytes(entry_bytes)
    for sequence in range(1, (1 << 20) // entry_bytes + 3):
        log.append(sequence, payload)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(log.run)
        await etcd.asked.wait()
        nursery.cancel_scope.cancel()
    batch = etcd.changes[0].put
    assert len(replication_pb2.LogBatch.FromString(batch.value).entries) < log.last_sequence  # it is full
    page = etcd_pb2.EtcdRangeReply()
    for _ in range(PAGE_BATCHES):
        page.kvs.add(key=batch.key, value=batch.value)
    assert page.ByteSize() < MESSAGE_MAX_BYTES
