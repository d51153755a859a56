"""`wormfs locate` over pages."""

import trio

from wormfs.cli.locate import all_stripes
from wormfs.client.calls import Target
from wormfs.rpc.methods import CLUSTER_GET_CLUSTER_MAP, CLUSTER_LOCATE
from wormfs.rpc.registry import DataBuffer, Registry, RequestContext
from wormfs.rpc.stream_server import serve_streams
from wormfs.rpc.v1 import cluster_pb2 as pb

STRIPES = 5000


async def test_the_stripe_behind_a_long_hole_is_located() -> None:
    address = ""

    async def tell_map(
        _: RequestContext, __: pb.GetClusterMapRequest, ___: DataBuffer | None
    ) -> pb.ClusterMap:
        return pb.ClusterMap(nodes=[pb.NodeInfo(number=1, name="a", addresses=[address], master=True)])

    async def locate(_: RequestContext, request: pb.LocateRequest, __: DataBuffer | None) -> pb.LocateReply:
        behind = request.after_index + request.limit
        reply = pb.LocateReply(end=behind >= STRIPES)
        if reply.end:
            reply.stripes.add().stripe.index = STRIPES - 1
        return reply

    registry = Registry()
    registry.add(CLUSTER_GET_CLUSTER_MAP, tell_map)
    registry.add(CLUSTER_LOCATE, locate)
    async with trio.open_nursery() as nursery:
        (address,) = await nursery.start(serve_streams, registry, ["127.0.0.1:0"])
        found = await trio.to_thread.run_sync(all_stripes, Target((address,), 10.0), b"/sparse")
        nursery.cancel_scope.cancel()
    assert [place.stripe.index for place in found.stripes] == [STRIPES - 1]
