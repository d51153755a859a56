import pytest

from benches.mirror.wan import free_port, wan_to
from tests.mirrors.sites import Sites


@pytest.fixture(scope="module")
def sites(module_cluster):
    a, b = module_cluster(nodes=1, disks=6, policy="4+2"), module_cluster(nodes=1, disks=3, policy="2+1")
    port = free_port()
    with wan_to(port) as wan:
        token = b.wormfs("mirror token", "--listen", str(port), "--address", wan.address, "--users").strip()
        yield Sites(a, b, a.mount(), b.mount(), wan, token)
