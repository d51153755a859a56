"""A share, its mount on a file server, and a second mount."""

from contextlib import closing

import pytest

from tests.exports.office import Office


@pytest.fixture(scope="module")
def office(module_cluster, short_folder):
    with closing(Office(module_cluster(nodes=1, disks=3, policy="2+1"), short_folder())) as made:
        yield made
