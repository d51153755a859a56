"""What a command says when a node dies in the middle of its replies."""

from types import SimpleNamespace

import grpc
import pytest

from wormfs.core.errors import UnavailableError
from wormfs.rpc import methods as m
from wormfs.rpc.grpc_client import GrpcClient


class ClosedError(grpc.RpcError):
    def code(self):
        return grpc.StatusCode.UNAVAILABLE

    def details(self):
        return "Socket closed"

    def trailing_metadata(self):
        return ()


class Call(SimpleNamespace):
    def __iter__(self):
        yield from self.replies
        raise ClosedError

    def cancel(self):
        pass


@pytest.mark.parametrize(("replies", "told"), [([], "needs an identity"), (["one"], "run the command again")])
def test_a_node_that_has_replied_does_not_lack_an_identity(monkeypatch, tmp_path, replies, told):
    with GrpcClient(f"unix:{tmp_path}/none") as client:
        monkeypatch.setattr(
            client._channel, "unary_stream", lambda *_: lambda *_, **__: Call(replies=replies)
        )
        with pytest.raises(UnavailableError, match=told):
            list(client.replies(m.TRASH_UNDELETE, m.TRASH_UNDELETE.request(), timeout_s=5))
