"""Keeps the import paths and names of released versions working after a module or a class is renamed."""

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import find_spec
from pkgutil import resolve_name
from types import CodeType, ModuleType

MODULES = {
    "wormfs.hosting.network.choice": "wormfs.rpc.relay_choice",
    "wormfs.hosting.reports": "wormfs.master.host_reports",
    "wormfs.node.admin.storage_credits": "wormfs.hosting.admin.storage_credits",
    "wormfs.node.admin.sign_up": "wormfs.hosting.admin.sign_up",
    "wormfs.node.admin.hosts": "wormfs.hosting.admin.hosts",
    "wormfs.node.chunks.proving": "wormfs.hosting.proof_service",
    "wormfs.node.hosted_role": "wormfs.hosting.hosted_role",
    "wormfs.admin": "wormfs.web",
    "wormfs.cli.authorities": "wormfs.cli.ca",
    "wormfs.cli.dev_admin": "wormfs.dev.admin",
    "wormfs.cli.dev_layout": "wormfs.dev.layout",
    "wormfs.cli.gateway": "wormfs.client.gateway",
    "wormfs.cli.importing": "wormfs.system.importing",
    "wormfs.cli.mounts": "wormfs.system.mounts",
    "wormfs.cli.node_user": "wormfs.node.user",
    "wormfs.cli.processes": "wormfs.system.processes",
    "wormfs.cli.snapshot_changes": "wormfs.fs.replication.changes",
    "wormfs.cli.snapshot_stream": "wormfs.fs.replication.stream",
    "wormfs.cli.snapshot_writer": "wormfs.fs.replication.writer",
    "wormfs.client.content.extent_room": "wormfs.client.content.inline_space",
    "wormfs.client.going_over": "wormfs.client.tls_migration",
    "wormfs.client.leases.credits": "wormfs.client.leases.reservations",
    "wormfs.client.master.own_commands": "wormfs.client.master.delegated_commands",
    "wormfs.client.own": "wormfs.client.delegated",
    "wormfs.client.own.answers": "wormfs.client.delegated.operations",
    "wormfs.client.requests.saving": "wormfs.client.requests.flushing",
    "wormfs.core.access": "wormfs.core.auth.access",
    "wormfs.core.accounts": "wormfs.core.auth.accounts",
    "wormfs.core.attempts": "wormfs.core.auth.attempts",
    "wormfs.core.bookings": "wormfs.core.model.bookings",
    "wormfs.core.capabilities": "wormfs.core.auth.capabilities",
    "wormfs.core.catalog": "wormfs.core.placement.catalog",
    "wormfs.core.cloning": "wormfs.core.content.cloning",
    "wormfs.core.copying": "wormfs.core.content.copying",
    "wormfs.core.credits": "wormfs.core.quotas.reservations",
    "wormfs.core.danger": "wormfs.core.placement.danger",
    "wormfs.core.dedup": "wormfs.core.content.dedup",
    "wormfs.core.disk_health": "wormfs.core.placement.disk_health",
    "wormfs.core.doubts": "wormfs.core.placement.doubts",
    "wormfs.core.draining": "wormfs.core.placement.draining",
    "wormfs.core.exclusive_leases": "wormfs.core.leases.exclusive_leases",
    "wormfs.core.handed_down": "wormfs.core.inheritance",
    "wormfs.core.holes": "wormfs.core.layout.holes",
    "wormfs.core.hosts": "wormfs.core.placement.hosts",
    "wormfs.core.identities": "wormfs.core.auth.identities",
    "wormfs.core.inode_flags": "wormfs.core.model.inode_flags",
    "wormfs.core.jobs": "wormfs.core.model.jobs",
    "wormfs.core.lasting": "wormfs.core.repeats",
    "wormfs.core.lock_table": "wormfs.core.leases.lock_table",
    "wormfs.core.locks": "wormfs.core.leases.locks",
    "wormfs.core.moving": "wormfs.core.placement.moving",
    "wormfs.core.ordering": "wormfs.core.leases.ordering",
    "wormfs.core.overlays": "wormfs.core.layout.overlays",
    "wormfs.core.owners": "wormfs.core.layout.owners",
    "wormfs.core.packs": "wormfs.core.content.packs",
    "wormfs.core.patches": "wormfs.core.model.patches",
    "wormfs.core.permissions": "wormfs.core.auth.permissions",
    "wormfs.core.policies": "wormfs.core.placement.policies",
    "wormfs.core.quota_growth": "wormfs.core.quotas.growth",
    "wormfs.core.read_leases": "wormfs.core.leases.read_leases",
    "wormfs.core.reading": "wormfs.core.namespace.access_times",
    "wormfs.core.records": "wormfs.core.model.records",
    "wormfs.core.renaming": "wormfs.core.namespace.renaming",
    "wormfs.core.repair": "wormfs.core.placement.repair",
    "wormfs.core.rights": "wormfs.core.auth.rights",
    "wormfs.core.room": "wormfs.core.placement.free_space",
    "wormfs.core.sealing": "wormfs.core.model.sealing",
    "wormfs.core.share_access": "wormfs.core.shares.share_access",
    "wormfs.core.share_keys": "wormfs.core.shares.share_keys",
    "wormfs.core.shown_leases": "wormfs.core.leases.shown_leases",
    "wormfs.core.snapshot_inodes": "wormfs.core.model.snapshot_inodes",
    "wormfs.core.snapshot_schedule": "wormfs.core.namespace.snapshot_schedule",
    "wormfs.core.snapshots": "wormfs.core.namespace.snapshots",
    "wormfs.core.space_settings": "wormfs.core.namespace.space_settings",
    "wormfs.core.spreading": "wormfs.core.placement.spreading",
    "wormfs.core.stripe_notes": "wormfs.core.model.stripe_notes",
    "wormfs.core.stripes": "wormfs.core.model.stripes",
    "wormfs.core.survival": "wormfs.core.placement.survival",
    "wormfs.core.tokens": "wormfs.core.auth.tokens",
    "wormfs.core.totals": "wormfs.core.model.totals",
    "wormfs.core.unnamed": "wormfs.core.namespace.unnamed",
    "wormfs.core.writing": "wormfs.core.content.writing",
    "wormfs.hosting.discovery": "wormfs.discovery.search",
    "wormfs.hosting.mdns": "wormfs.discovery.mdns",
    "wormfs.master.early_answers": "wormfs.master.speculative_replies",
    "wormfs.master.own_commands": "wormfs.master.delegated_commands",
    "wormfs.master.unsaved": "wormfs.master.dirty_data",
    "wormfs.metadata.master": "wormfs.metadata.machine",
    "wormfs.metadata.operations.own": "wormfs.metadata.operations.delegated",
    "wormfs.metadata.state.kept_rows": "wormfs.metadata.state.undo_records",
    "wormfs.node.access": "wormfs.rpc.access_copy",
    "wormfs.node.hosts": "wormfs.hosting.workers",
    "wormfs.node.master": "wormfs.master",
    "wormfs.node.snapshots": "wormfs.master.snapshots",
    "wormfs.node.trust.going_over": "wormfs.node.trust.tls_migration",
    "wormfs.node.trust.upkeep": "wormfs.node.trust.maintenance",
    "wormfs.node.upkeep": "wormfs.workers",
    "wormfs.rpc.strangers": "wormfs.rpc.unauthenticated",
    "wormfs.security.authority": "wormfs.security.ca",
    "wormfs.settings.clocks": "wormfs.system.clocks",
    "wormfs.settings.durable": "wormfs.system.durable",
    "wormfs.settings.machine": "wormfs.system.machine",
    "wormfs.settings.service_manager": "wormfs.system.service_manager",
    "wormfs.sim.owner": "wormfs.sim.delegate",
    "wormfs.workers.folding": "wormfs.workers.compaction",
    "wormfs.workers.given_up": "wormfs.workers.marked_out",
}
"""The current name of each old module. The entry of a package also covers the modules in it."""

NAMES: dict[str, dict[str, str]] = {
    "wormfs.cli.dev": {"STOP_TIMEOUT_S": "wormfs.dev.processes:STOP_TIMEOUT_S"},
    "wormfs.cli.snapshot_receive": {
        "Receipt": "wormfs.fs.replication.receiver:Receipt",
        "RECEIPT_S": "wormfs.fs.replication.receiver:RECEIPT_S",
    },
    "wormfs.cli.snapshot_send": {"WHOLE_BYTES": "wormfs.fs.replication.sender:WHOLE_BYTES"},
    "wormfs.cli.undelete": {"Copy": "Version"},
    "wormfs.client.caches.fetched_ahead": {"Tree": "FetchedTree"},
    "wormfs.client.caches.held_state": {"Directory": "HeldDirectory"},
    "wormfs.client.caches.known_directories": {"Change": "PendingChange", "Listing": "PendingListing"},
    "wormfs.client.caches.scans": {"Plan": "FetchPlan"},
    "wormfs.client.content.inode_state": {"Storing": "StripeInFlight"},
    "wormfs.client.delegated.operations": {"OwnAnswers": "DelegatedOperations"},
    "wormfs.client.leases.recalls": {"Recalls": "RecallHandler"},
    "wormfs.client.leases.reservations": {"Credits": "Reservations"},
    "wormfs.client.master.delegated_commands": {"OwnCommands": "DelegatedCommands"},
    "wormfs.client.requests.copying": {"Copying": "CopyRequests"},
    "wormfs.client.requests.flushing": {"Saving": "FlushRequests"},
    "wormfs.client.requests.names": {"Names": "NameRequests"},
    "wormfs.client.requests.opening": {"Opening": "OpenRequests"},
    "wormfs.client.requests.quick_reading": {"QuickReading": "QuickReader"},
    "wormfs.client.requests.reading": {"Reading": "ReadRequests"},
    "wormfs.client.requests.sharing": {"Sharing": "StripeSharer"},
    "wormfs.client.requests.writing": {"Writing": "WriteRequests"},
}
"""For a current module: what each name that it once had is called now; `module:name` if that has moved."""


def current_name(name: str) -> str:
    """The name that a module has now. A module that never moved keeps its name."""
    prefix = name
    while prefix and prefix not in MODULES:
        prefix = prefix.rpartition(".")[0]
    return current_name(MODULES[prefix] + name.removeprefix(prefix)) if prefix else name


class _AliasLoader(SourceFileLoader):
    """Gives the current module under its old name. `python -m` runs the current module's code."""

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[self.name] = import_module(current_name(self.name))

    def get_code(self, fullname: str) -> CodeType | None:
        return SourceFileLoader(fullname, self.path).get_code(fullname)


class _OldNamesLoader(SourceFileLoader):
    """Loads a module, and adds its old names."""

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        for old, new in NAMES[self.name].items():
            setattr(module, old, resolve_name(new) if ":" in new else getattr(module, new))


class AliasFinder:
    """An entry for `sys.meta_path`. It comes first: the usual finder would load a moved module twice."""

    def find_spec(
        self, name: str, path: Sequence[str] | None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """As importlib.abc.MetaPathFinder."""
        if not name.startswith("wormfs."):
            return None
        if name in NAMES:
            spec = PathFinder.find_spec(name, path)
            if spec is not None and spec.origin:
                spec.loader = _OldNamesLoader(name, spec.origin)
            return spec
        current = current_name(name)
        spec = None if current == name else find_spec(current)
        if spec is None or not spec.origin:
            return None
        is_package = spec.submodule_search_locations is not None
        return ModuleSpec(name, _AliasLoader(name, spec.origin), origin=spec.origin, is_package=is_package)
