"""`status` after a power cut, on servers that have joined by token, whose identities name no address."""

import pytest

from tests.cluster.joined_servers import LIMIT_S
from tests.cluster.test_membership import _three, servers  # noqa: F401
from tests.support.clusters.harness import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.unsampled, pytest.mark.timeout(600)]


def test_the_first_server_that_is_back_counts_itself(servers):  # noqa: F811
    _, first, second, third = _three(servers)
    wait_until(lambda: len(second.members()) == 3, "all servers have a member", LIMIT_S)
    for server in first, second, third:
        server.kill()
    second.start(wait=False)
    said = []

    def counts_itself():
        said.append(second.call("status").stderr)
        return "1 of 3" in said[-1]

    wait_until(counts_itself, "the server counts its own member", 60)
    assert f"2 are needed. Start {first.host} or {third.host}." in said[-1]
    assert "does not answer" not in said[-1]
