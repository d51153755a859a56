"""Programs that use the import paths of a released version keep working."""

import inspect
import subprocess
import sys
from importlib import import_module
from operator import attrgetter

import pytest

from tests.unit.client.masters import masters
from wormfs import aliases
from wormfs.alias_finder import current_name
from wormfs.core.types import Policy
from wormfs.metadata.machine.machine import Machine


@pytest.mark.process  # the first import of mDNS runs ldconfig
@pytest.mark.parametrize("old", [*aliases.MODULES, "wormfs.admin.api.files", "wormfs.node.master.service"])
def test_an_old_path_gives_the_same_module_as_the_new_one(old):
    module = import_module(old)
    assert module.__name__ == module.__spec__.name == current_name(old) != old
    assert module is import_module(module.__name__)


@pytest.mark.process
def test_old_names_are_the_current_objects():
    for name, renamed in aliases.NAMES.items():
        module = import_module(name)
        for old, new in renamed.items():
            home, _, current = new.rpartition(":")
            if "." in current or (home and "." in old):
                continue  # it needs an object: see the next tests
            current = ".".join([*old.split(".")[:-1], current])
            assert attrgetter(old)(module) is attrgetter(current)(import_module(home or name))


async def test_a_session_keeps_the_members_that_its_link_has_now(tmp_path):
    moved = [new for new in aliases.NAMES["wormfs.client.master.session"].values() if new.startswith("link.")]
    assert moved
    async with masters(tmp_path) as made, made.mount("one") as one:
        for new in moved:
            assert getattr(one.fs.session, new.removeprefix("link.")) == attrgetter(new)(one.fs.session)


async def test_a_keeper_keeps_the_methods_that_became_functions_or_moved_to_its_parts(tmp_path):
    machine = Machine.open([tmp_path], copies=1)
    try:
        machine.cluster.form("id", "name", Policy(1, 0, 1 << 20))
        keeper = machine.keeper
        assert keeper.copies_wanted == 1
        assert await keeper.count_totals(limit_s=1.0) is True
        assert not list(tmp_path.rglob(f"*{machine.sequence}.snapshot"))
        await keeper.checkpoint()
        assert list(tmp_path.rglob(f"*{machine.sequence}.snapshot"))
    finally:
        machine.close()


def test_a_function_that_moved_to_the_wire_layer_keeps_its_old_name():
    old, new = map(import_module, ("wormfs.metadata.state.convert", "wormfs.rpc.inline_ranges"))
    assert old.extent_bytes is new.data_of


def test_a_module_that_never_existed_is_not_found():
    with pytest.raises(ModuleNotFoundError, match=r"wormfs\.admin\.nothing"):
        import_module("wormfs.admin.nothing")


@pytest.mark.process
def test_the_web_process_starts_under_its_old_name():
    """A node of the last release starts it that way after the package was upgraded."""
    command = [sys.executable, "-W", "error", "-m", "wormfs.admin", "--help"]
    assert "--config" in subprocess.run(command, capture_output=True, text=True, check=True).stdout


@pytest.mark.parametrize(
    "name", ["async_file", "async_filesystem", "blocking", "blocking_file", "connecting"]
)
def test_programs_can_ask_for_the_signatures_of_the_library(name):
    """That evaluates annotations, and fails on names that are imported only for type checkers."""
    module = import_module(f"wormfs.fs.{name}")
    own = [each for each in vars(module).values() if getattr(each, "__module__", "") == module.__name__]
    members = [member for each in own if inspect.isclass(each) for member in vars(each).values()]
    assert [inspect.signature(each) for each in own + members if inspect.isfunction(each)]
