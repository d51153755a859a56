"""What nodes say about their own etcd members, for `status`. It lies in etcd, so it needs no master."""

from wormfs.etcd.client import EtcdClient
from wormfs.etcd.types import prefix_end, put


def _key(cluster_name: str, endpoint: str = "") -> bytes:
    return f"wormfs/{cluster_name}/notices/{endpoint}".encode()


async def post(client: EtcdClient, cluster_name: str, endpoint: str, text: str, ttl_s: int) -> None:
    """Say what is wrong with the member at this endpoint. All functions raise as EtcdClient says."""
    lease = await client.grant_lease(ttl_s)
    await client.txn([], [put(_key(cluster_name, endpoint), text.encode(), lease=lease.id)])


async def withdraw(client: EtcdClient, cluster_name: str, endpoint: str) -> None:
    """Delete a notice before it expires."""
    await client.delete_range(_key(cluster_name, endpoint), b"")


async def read(client: EtcdClient, cluster_name: str) -> dict[str, str]:
    """All notices by endpoint. Needs no quorum."""
    prefix = _key(cluster_name)
    found = await client.range(prefix, prefix_end(prefix), serializable=True)
    return {
        kv.key[len(prefix) :].decode(errors="replace"): kv.value.decode(errors="replace") for kv in found.kvs
    }
