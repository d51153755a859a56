import pytest

from tests.mirrors.sites import Sites, link_to


@pytest.fixture(scope="module")
def sites(module_cluster):
    a, b = module_cluster(nodes=1, disks=6, policy="4+2"), module_cluster(nodes=1, disks=3, policy="2+1")
    with link_to(b, "--users") as (wan, token):
        yield Sites(a, b, a.mount(), b.mount(), wan, token)
