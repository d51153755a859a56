"""What `wormfs policy` prints, and which arguments it takes."""

import pytest

from wormfs.cli.policy import policy_text
from wormfs.rpc.v1 import cluster_pb2 as pb
from wormfs.rpc.v1.types_pb2 import Policy

SURVIVES = "new data survives the loss of any"
PROVISO = " (if the metadata does: see `wormfs status`)"


@pytest.mark.parametrize(
    ("asked", "source", "disks", "servers", "text"),
    [
        ("/photos/", "/photos", 3, 1, f"/photos/: 8+3; {SURVIVES} 1 server, or of any 3 disks{PROVISO}"),
        (
            "/photos/a",
            "/photos",
            3,
            0,
            f"/photos/a: 8+3 (from /photos); {SURVIVES} 3 disks, but of no server{PROVISO}",
        ),
        ("/", "/", 0, 0, "/: 8+3; new data survives no loss of a disk"),
    ],
)
def test_a_policy_says_what_may_be_lost(asked: str, source: str, disks: int, servers: int, text: str) -> None:
    found = pb.DirectoryPolicy(path=source.encode(), policy=Policy(k=8, m=3), disks=disks, servers=servers)
    assert policy_text(found, asked) == text
