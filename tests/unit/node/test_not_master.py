"""A change of role is on the path of every failover, so it must not look at the disk."""

import pkgutil

from wormfs.node.admin.operations import is_operation
from wormfs.rpc.methods import CLUSTER_GET_STATUS, METHODS


def test_the_admin_operations_are_searched_only_once(monkeypatch):
    assert is_operation(CLUSTER_GET_STATUS)
    searches = []
    monkeypatch.setattr(pkgutil, "iter_modules", lambda path: searches.append(path) or [])
    assert [method for method in METHODS if is_operation(method)]
    assert len(searches) == 0
