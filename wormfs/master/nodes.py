"""The nodes and disks of the cluster, and which are alive: registrations and heartbeats, on the master.

Registrations are events in the log; liveness is in memory only. A node that was silent for half of
`silent_after_s` is suspected: new chunks go elsewhere if they can. After the whole of it the node is offline,
and its disks with it.
"""

import logging
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace

import trio

from wormfs.core.auth.identities import owner_of
from wormfs.core.errors import InvalidError, NoSpaceError, NotFoundError, UnavailableError, WrongClusterError
from wormfs.core.features import Feature, Needs, node_features
from wormfs.core.placement.domains import FailureDomains
from wormfs.core.placement.doubts import Doubts, with_their_owners
from wormfs.core.placement.free_space import available_bytes, space_of
from wormfs.core.placement.new_stripes import DiskView, avoiding_slow, writable
from wormfs.core.placement.slow_disks import BUSY_LOAD, is_slow
from wormfs.core.placement.topology import Place, Topology
from wormfs.core.types import Policy
from wormfs.core.wording import counted
from wormfs.master.hardware import HardwareReports
from wormfs.master.labels import check_labels, has_new_labels, log_labels
from wormfs.master.registration_rules import check_registration, kept_elsewhere, node_number
from wormfs.metadata.machine.machine import Machine
from wormfs.metadata.state.convert import policy_message
from wormfs.rpc.cluster_map import trusted_nodes
from wormfs.rpc.relay_choice import name_relays
from wormfs.rpc.v1 import cluster_pb2, config_pb2, s3_gateways_pb2
from wormfs.system.clocks import wall_time_ns

log = logging.getLogger(__name__)

LATE_S = 1.5
"""No node is suspected sooner: heartbeats come every second, and one may be slow."""

SPACE_FRESH_S = 1.0


@dataclass(slots=True)
class _NodeLife:
    heard_s: float
    online: bool
    version: str
    features: frozenset[Feature]
    load: float
    suspected: bool = False


@dataclass(slots=True)
class _DiskLife:
    online: bool
    total_bytes: int
    free_bytes: int
    problem: str
    file_system: str
    slowness: float
    is_slow: bool
    spins: bool
    view: DiskView | None = None
    place: Place | None = None  # that `view` was made with


def _disk_life(disk: cluster_pb2.DiskInfo) -> _DiskLife:
    online = disk.state == cluster_pb2.DISK_STATE_ONLINE
    return _DiskLife(
        online,
        disk.total_bytes,
        disk.free_bytes,
        disk.problem,
        disk.file_system,
        disk.slowness,
        disk.slow,
        disk.spins,
    )


def _hold_safely(disks: Iterable[DiskView], policy: Policy) -> bool:
    """Whether whole stripes fit on these disks so that they outlive the loss of a zone, or else a server."""
    domains = FailureDomains.of([replace(disk, owner="") for disk in writable(disks, policy)], policy.m)
    surviving_k = domains.zone_k if domains.zones else domains.surviving_k
    return (surviving_k(policy.k, policy.m) if policy.m else len(domains.servers)) >= policy.k


class Nodes:
    """Nodes and disks. `changed` is called when one registers, or goes online or offline."""

    def __init__(
        self,
        machine: Machine,
        *,
        silent_after_s: float,
        clock_s: Callable[[], float] = trio.current_time,
        is_hosting: bool = False,
    ) -> None:
        """`is_hosting`: hosted disks may get new chunks."""
        self.is_hosting = is_hosting
        self.hosted: dict[int, str] = {}
        """By hosted disk, the name of its node."""
        self.owners: dict[int, str] = {}
        """By hosted disk, its owner."""
        self.weights: Mapping[int, float] = {}
        """By hosted disk, how much placement prefers it: from 0, which gets no chunks, to the default 1."""
        self._machine = machine
        self._silent_after_s = silent_after_s
        self._suspect_after_s = max(silent_after_s / 2, LATE_S)
        self._clock_s = clock_s
        self._nodes: dict[int, _NodeLife] = {}
        self._disks: dict[int, _DiskLife] = {}
        self._missing: dict[int, dict[str, str]] = {}  # node -> path -> why no disk can be used there
        self._listeners: list[tuple[Callable[[], None], Callable[[], None]]] = []
        self._doubts = Doubts()
        self._left: set[int] = set()  # nodes whose disks have moved, and that may have to be forgotten
        # Grows over restarts too: a client must never take a newer map for an older one.
        self.version = wall_time_ns() // 1_000_000
        self.own_node = 0
        self._map: cluster_pb2.ClusterMap | None = None
        self._node_of: dict[int, int] = {}
        self._topology = Topology()
        self.hardware = HardwareReports(machine, self.is_up)
        self._uuids: dict[int, str] = {}  # of the disks in the map
        self._offline_since_s: dict[int, float] = {}
        self.drained: frozenset[int] = frozenset()
        """Disks that are emptied: new chunks go elsewhere."""
        self.identities: dict[int, str | None] = {}
        """By node, its identity, such as `node/server-1`. Empty: it has none. None: its program is older."""
        self.authorities: dict[int, str] = {}
        """By node, the SHA-256 of the CA whose key it has. Empty: it has none."""
        self.plain: dict[int, tuple[str, ...]] = {}
        """By node, the machines that are connected to it without encryption."""
        self.access_versions: dict[int, int] = {}
        """By node, the version of the access table that it had at its last heartbeat."""
        self.metadata_damage: dict[int, str] = {}
        """What each node has found in its own files, by its number."""
        self.shortages: dict[int, tuple[cluster_pb2.Shortage, ...]] = {}
        """By node, what was running out at its last heartbeat."""
        self.failing_workers: dict[int, tuple[cluster_pb2.FailingWorker, ...]] = {}
        self.s3_gateways: dict[int, s3_gateways_pb2.S3Gateway] = {}
        self.metadata_places: dict[int, cluster_pb2.MetadataPlace] = {}
        self.config_reports: dict[int, config_pb2.ConfigReport] = {}
        self._spaces: dict[tuple[Policy, bool], tuple[float, int]] = {}  # computed when, and bytes

    def adopt(self, seen: cluster_pb2.ClusterMap) -> None:
        """Start with the nodes that were online in an earlier master's map, until they are silent."""
        now_s = self._clock_s()
        # The map may be older than the state: a disk that was forgotten since is no disk any more.
        nodes = {info.number for info in self._machine.cluster.nodes()}
        disks = {info.number for info in self._machine.cluster.disks()}
        for node in seen.nodes:
            if node.online and node.number in nodes:
                features = node_features((), node.version)  # until its first heartbeat
                self._nodes[node.number] = _NodeLife(now_s, True, node.version, features, node.load)
        for disk in seen.disks:
            if disk.number in disks:
                self._disks[disk.number] = _disk_life(disk)
        self.touch()

    def listen(self, changed: Callable[[], None], *, by_host: Callable[[], None] | None = None) -> None:
        """Call `changed` after every change of the nodes and disks that are online.

        `by_host`: is called instead if only hosted nodes have changed. A host can cause that at any time.
        """
        self._listeners.append((changed, by_host or changed))

    def touch(self, *, by_host: bool = False) -> None:
        """Renew the map, and call the listeners."""
        self._renew_map()
        self._learn_nodes()
        self.hardware.note_change()
        now_s = self._clock_s()
        self._offline_since_s = {
            disk: self._offline_since_s.get(disk, now_s) for disk in self._node_of if not self.is_online(disk)
        }
        if not by_host:
            self._spaces.clear()
        for listeners in self._listeners:
            listeners[by_host]()

    def _is_hosted(self, node: int) -> bool:
        return bool(self.hosted) and bool(owner_of(self._called(node)))

    def _learn_nodes(self) -> None:
        self._topology = self._machine.cluster.topology()
        self._node_of = {info.number: info.node for info in self._machine.cluster.disks()}
        names = {info.number: info.name for info in self._machine.cluster.nodes() if info.owner}
        self.hosted = {disk: names[node] for disk, node in self._node_of.items() if node in names}
        self.owners = {disk: owner_of(name) for disk, name in self.hosted.items()}

    def _renew_map(self) -> None:
        self.version += 1
        self._map = None

    # Joining

    def check_cluster(self, cluster_id: str, who: str) -> None:
        """Raise WrongClusterError unless `cluster_id` is this cluster's."""
        own = self._machine.cluster.id
        if cluster_id != own:
            raise WrongClusterError(
                f"{who} belongs to cluster {cluster_id}, this is cluster {own}: "
                "check its `join` addresses and its disks"
            )

    def register(
        self, request: cluster_pb2.RegisterNodeRequest, *, own: bool = False
    ) -> cluster_pb2.RegisterNodeReply:
        """Register a node that joins or comes back; gives it and its disks their numbers.

        `own`: the master's node itself. Raises WrongClusterError, InvalidError; UnavailableError while
        another node with its name or disks is online.
        """
        node = request.node
        if request.cluster_id:
            self.check_cluster(request.cluster_id, f"node {node.name}")
        check_labels(request)
        known = self._make_map()
        refused = check_registration(
            request,
            known,
            restored_sequence=self._machine.cluster.restored.sequence,
            is_master=own,
            next_disk=self._machine.cluster.next_disk,
            is_needed=self._may_be_needed,
        )
        elsewhere = kept_elsewhere(request, known, is_master=own)
        numbered = cluster_pb2.NodeInfo()
        numbered.CopyFrom(node)
        numbered.number = node_number(node, known)
        number = self._machine.cluster.register_node(numbered)
        answer = cluster_pb2.RegisterNodeReply(cluster_id=self._machine.cluster.id, node=number)
        for disk in request.disks:
            named = cluster_pb2.DiskInfo()
            named.CopyFrom(disk)
            named.node = number
            if disk.uuid in refused:
                named.number, named.problem = 0, refused[disk.uuid]
            elif disk.uuid in elsewhere:
                named = elsewhere[disk.uuid]
            else:
                named.number = self._machine.cluster.register_disk(named)
            answer.disks.append(named)
        uuids = {disk.uuid for disk in request.disks}
        self._left |= {disk.node for disk in known.disks if disk.uuid in uuids} - {number}
        self._forget_nodes_left()
        self._learn_nodes()
        self._hear(number, answer.disks, node.version, request.features, node.load)
        log_labels(self._machine, node, answer, self.is_up)
        self.hardware.hear(number, request.hardware, answer.disks)
        self.hardware.log_findings()
        self._topology = self._machine.cluster.topology()
        self._miss(number, {disk.number for disk in answer.disks})
        self.touch(by_host=bool(owner_of(node.name)))
        log.info("%s has joined with %s", node.name, counted(len(answer.disks), "disk"))
        return answer

    def _may_be_needed(self, disk: int) -> bool:
        counts = self._machine.content.stripe_counts()
        if counts is None:  # the stripes are being indexed, as after every restore
            return not self._machine.keeper.state.cluster.is_skipped_disk(disk)
        return counts.stripes()[disk] > 0

    def _forget_nodes_left(self) -> bool:
        """An offline node leaves the cluster with its last disk, as it does when that disk is forgotten.

        A new master cannot log that during its grace period: `sweep` does it later. If the master changes
        before that, the node stays until `wormfs node remove`. True if one has left.
        """
        cluster, has_left = self._machine.cluster, False
        diskless = {node.number for node in cluster.nodes()} - {disk.node for disk in cluster.disks()}
        self._left = {node for node in self._left & diskless if not self.is_up(node)}
        for node in sorted(self._left):
            with suppress(UnavailableError, NoSpaceError):
                name = self._called(node)
                cluster.forget_node(node)
                log.warning("%s is forgotten: all its disks have moved", name)
                self._nodes.pop(node, None)
                has_left = True
        return has_left

    def _miss(self, node: int, served: set[int]) -> None:
        """Mark disks offline that the node no longer serves: a folder was emptied, or a setting removed."""
        for number, life in self._disks.items():
            if life.online and number not in served and self.node_of(number) == node:
                life.online = False
                life.problem = "its node no longer serves it"
                log.warning("disk %d of %s is offline: %s", number, self._called(node), life.problem)

    def _called(self, node: int) -> str:
        """The node's name, for people."""
        names = (info.name for info in self._machine.cluster.nodes() if info.number == node)
        return next(names, f"node number {node}")

    def is_up(self, node: int) -> bool:
        """Whether a node is online."""
        life = self._nodes.get(node)
        return life is not None and life.online

    def silent_s(self, node: int) -> float:
        """The time since the last heartbeat of a node that is online; 0 for others, and the master's own."""
        if node == self.own_node or not self.is_up(node):
            return 0.0
        return self._clock_s() - self._nodes[node].heard_s

    def lacks_access(self, version: int) -> bool:
        """Whether another trusted node is online that does not have this version of the access table yet."""
        others = [node.number for node in self.trusted() if node.online and not node.master]
        return any(self.access_versions.get(number, 0) < version for number in others)

    def heartbeat(self, request: cluster_pb2.HeartbeatRequest) -> bool:
        """Take a node's heartbeat; False when the node must register (again). Raises WrongClusterError."""
        self.check_cluster(request.cluster_id, f"node number {request.node}")
        life = self._nodes.get(request.node)
        if life is None:
            return False
        self.identities[request.node] = request.identity if request.knows_identities else None
        self.authorities[request.node] = request.authority
        self.plain[request.node] = tuple(request.plain)
        self.access_versions[request.node] = request.access_version
        self.metadata_damage[request.node] = request.metadata_damage
        self.shortages[request.node] = tuple(request.shortages)
        self.failing_workers[request.node] = tuple(request.failing_workers)
        self.s3_gateways[request.node] = request.s3
        self.metadata_places[request.node] = request.metadata_place
        if request.HasField("config"):
            self.config_reports[request.node] = request.config
        missing = {disk.path: disk.problem for disk in request.missing}
        if self._missing.get(request.node, {}) != missing:
            self._missing[request.node] = missing
            self._renew_map()
        there = [disk for disk in request.disks if disk.state == cluster_pb2.DISK_STATE_ONLINE]
        if any(disk.number and disk.number not in self._disks for disk in there):
            return False
        self.map()  # renews `_uuids` if need be
        if any(disk.number and disk.uuid and disk.uuid != self._uuids.get(disk.number) for disk in there):
            return False  # forgotten while it was cut off; an older master may have reused its number
        moved = [
            disk.number for disk in there if disk.uuid and self._node_of.get(disk.number) != request.node
        ]
        if any(number and not self.is_online(number) for number in moved):
            return False  # the node that it has left misses it by now
        self.hardware.hear(request.node, request.hardware, request.disks)
        version = request.version or life.version  # older programs do not send it
        if self._hear(request.node, request.disks, version, request.features, request.load):
            self.touch(by_host=self._is_hosted(request.node))
        return not has_new_labels(self._machine, request)

    def _hear(
        self,
        node: int,
        disks: Collection[cluster_pb2.DiskInfo],
        version: str,
        features: Iterable[str],
        load: float,
    ) -> bool:
        """Note a node's report; True if it changes the state of the node or of a disk."""
        life = self._nodes.get(node)
        changed = life is None or not life.online
        if life is not None:
            if changed:
                log.info("%s is online again", self._called(node))
            elif life.suspected or life.version != version:
                self._renew_map()
        self._nodes[node] = _NodeLife(self._clock_s(), True, version, node_features(features, version), load)
        for disk in disks:
            if self._node_of.get(disk.number) != node:
                continue  # it was moved to another node, which reports it
            online = disk.state == cluster_pb2.DISK_STATE_ONLINE
            before = self._disks.get(disk.number)
            if before is None or before.online != online or before.problem != disk.problem:
                changed = True
                if before is not None:
                    state = "online" if online else "offline"
                    reason = f": {disk.problem}" if disk.problem else ""
                    log.warning("disk %d of %s is %s%s", disk.number, self._called(node), state, reason)
            now = self._disks[disk.number] = _disk_life(disk)
            if disk.file_system and (machine := self._topology.node(node).machine):
                # Containers name one file system with different boot ids.
                now.file_system = f"machine {machine}:{disk.file_system.rpartition(':')[2]}"
            was_slow = before is not None and before.is_slow
            if len(disks) == 1 and (was_slow or load <= BUSY_LOAD):  # its node has none to compare it with
                now.is_slow = self._is_slow(now, was_slow=was_slow)
            changed |= now.is_slow != was_slow or (before is not None and before.spins != now.spins)
        return changed

    def _is_slow(self, disk: _DiskLife, *, was_slow: bool) -> bool:
        """Compare a disk with the trusted ones: a host can report any figure."""
        others = [
            life.slowness
            for number, life in self._disks.items()
            if life.online and life.file_system != disk.file_system and number not in self.hosted
        ]
        return is_slow(disk.slowness, others, was_slow=was_slow)

    def excuse(self, pause_s: float) -> None:
        """The master was held up for so long, and could hear nobody: that is no silence of the nodes."""
        now_s = self._clock_s()
        for life in self._nodes.values():
            life.heard_s = min(now_s, life.heard_s + pause_s)

    def sweep(self) -> None:
        """Suspect silent nodes, and mark them offline when the silence lasts; called a few times a second."""
        now_s = self._clock_s()
        lost = []
        for number, life in self._nodes.items():
            silent_s = now_s - life.heard_s
            if not life.online or number == self.own_node:
                continue
            if silent_s > self._silent_after_s:
                life.online = life.suspected = False
                lost.append(number)
                log.warning("%s is offline: silent for %g s", self._called(number), self._silent_after_s)
            elif silent_s > self._suspect_after_s and not life.suspected:
                life.suspected = True
                self._renew_map()
                log.info("%s is suspected: silent for %g s", self._called(number), self._suspect_after_s)
        if self._left and self._forget_nodes_left():
            self.touch()
        if self.hardware.log_findings():
            self.touch()
        if lost:
            self.touch(by_host=all(map(self._is_hosted, lost)))

    def check_lost(self, disk: int) -> None:
        """Raise NotFoundError for an unknown disk, and InvalidError for one that is online."""
        self.node_of(disk)
        if self.is_online(disk):
            raise InvalidError(f"disk {disk} is online: only a lost disk can be removed")

    def forget_disk(self, disk: int, *more: int) -> None:
        """Remove lost disks from the cluster. No file needs them, or an admin has accepted the loss.

        Raises as check_lost().
        """
        gone = (disk, *more)
        for each in gone:
            self.check_lost(each)
        self._machine.cluster.forget_disk(*gone)
        self._disks = {number: life for number, life in self._disks.items() if number not in gone}
        nodes = {info.number for info in self._machine.cluster.nodes()}
        self._nodes = {number: life for number, life in self._nodes.items() if number in nodes}
        self.touch()
        log.warning("disk %s is forgotten", ", ".join(map(str, gone)))

    # Views

    def offline(self, for_s: float = 0.0) -> dict[int, float]:
        """Registered disks that have been offline for `for_s` at least, and since when."""
        limit_s = self._clock_s() - for_s
        return {disk: since_s for disk, since_s in self._offline_since_s.items() if since_s <= limit_s}

    def is_online(self, disk: int) -> bool:
        """Whether the disk and its node are online."""
        life = self._disks.get(disk)
        if life is None or not life.online:
            return False
        node = self._nodes.get(self.node_of(disk))
        return node is not None and node.online

    def without(self, feature: Feature) -> list[cluster_pb2.NodeInfo]:
        """The trusted nodes that lack a feature, or that this master has not heard from."""
        lives = self._nodes
        return [
            node
            for node in self.trusted()
            if node.number not in lives or feature not in lives[node.number].features
        ]

    def blocking(self, feature: Feature) -> list[str]:
        """The names of the nodes that prevent the use of a feature."""
        if Needs.ALL_NODES in feature.needs and not self._machine.cluster.has(feature):
            return [node.name for node in self.without(feature)]
        if Needs.ONLINE_NODES in feature.needs:
            return [node.name for node in self.without(feature) if node.online]
        return []

    @property
    def topology(self) -> Topology:
        """The zones and servers of the map's nodes and disks."""
        return self._topology

    def node_of(self, disk: int) -> int:
        """The number of the disk's node; NotFoundError for an unknown disk."""
        if disk not in self._node_of:
            self._node_of = {info.number: info.node for info in self._machine.cluster.disks()}
        try:
            return self._node_of[disk]
        except KeyError:
            raise NotFoundError(f"disk {disk} is not registered") from None

    def map(self) -> cluster_pb2.ClusterMap:
        """The cluster map; not to be changed by the caller."""
        if self._map is None:
            self._map = self._make_map()
            name_relays(self._map)
            self._uuids = {disk.number: disk.uuid for disk in self._map.disks}
        return self._map

    def trusted(self) -> list[cluster_pb2.NodeInfo]:
        """The nodes of the map, without the hosted ones."""
        return trusted_nodes(self.map())

    def _make_map(self) -> cluster_pb2.ClusterMap:
        """A new map, with the addresses as the nodes have registered them."""
        made = cluster_pb2.ClusterMap(
            cluster_id=self._machine.cluster.id,
            name=self._machine.cluster.name,
            version=self.version,
            policy=policy_message(self._machine.cluster.policy),
            features=[each for each in Feature if self._machine.cluster.has(each)],
            closing=self._machine.cluster.access.closing,
            closed=self._machine.cluster.access.enforced,
            generation=self._machine.generation + 1,
        )
        for info in self._machine.cluster.nodes():
            node = made.nodes.add()
            node.CopyFrom(info)
            life = self._nodes.get(info.number)
            node.online = life is not None and life.online
            if life is not None:
                node.version = life.version
                node.suspected = life.suspected
                node.load = life.load
            node.master = info.number == self.own_node
        for disk_info in self._machine.cluster.disks():
            disk = made.disks.add()
            disk.CopyFrom(disk_info)
            self._node_of[disk.number] = disk.node
            online = self.is_online(disk.number)
            disk.state = cluster_pb2.DISK_STATE_ONLINE if online else cluster_pb2.DISK_STATE_OFFLINE
            disk_life = self._disks.get(disk.number)
            if disk_life is not None:
                disk.total_bytes = disk_life.total_bytes
                disk.free_bytes = disk_life.free_bytes
                disk.problem = disk_life.problem
                disk.file_system = disk_life.file_system
                disk.slow = online and disk_life.is_slow
                disk.spins = disk_life.spins
            if not online and self.is_up(disk.node):
                why = self._missing.get(disk.node, {}).get(disk.path)
                disk.problem = why or disk.problem or "its node no longer serves it"
            elif not online and not disk.problem:
                disk.problem = "its node is silent"
        return made

    def map_with_figures(self) -> cluster_pb2.ClusterMap:
        """The map with load and free space of the last heartbeats: these alone do not make a new map."""
        made = self.map()
        for node in made.nodes:
            if node.number in self._nodes:
                node.load = self._nodes[node.number].load
        for disk in made.disks:
            life = self._disks.get(disk.number)
            if life is not None:
                disk.total_bytes = life.total_bytes
                disk.free_bytes = life.free_bytes
        return made

    def doubt(self, disk: int) -> None:
        """A disk has kept the master waiting. If it is a hosted one, it is suspect for a while."""
        if disk in self.hosted:
            self._doubts.note(disk, self.owners[disk], self._clock_s())

    def doubted(self, suspects: Iterable[int] = ()) -> set[int]:
        """These suspects, and the hosted disks that are suspect with them or by the master's own doubts."""
        found = self._doubts.disks(self._clock_s()).union(suspects)
        if not found:
            return found
        return with_their_owners(found, self.owners)

    def views(self, suspects: Iterable[int] = (), *, hosted: bool = False) -> list[DiskView]:
        """Every trusted disk, for placement. `hosted`: the hosted ones, too, for encrypted stripes.

        Disks of suspected nodes are suspect only while the other disks are enough for whole stripes that are
        as safe: a short delay of one node must not make stripes narrower, or put them on fewer nodes.
        """
        doubtful = self.drained.union(self.doubted(suspects))
        made = [self._view(number, life, number in doubtful) for number, life in self._disks.items()]
        # A master that has just started has not heard of all disks yet: writes must wait for them, not fail.
        made += [
            self._view(number, _disk_life(cluster_pb2.DiskInfo()), number in doubtful)
            for number in self._node_of
            if number not in self._disks
        ]
        if self.hosted:
            made = [self._with_owner(disk) for disk in made if hosted or disk.number not in self.hosted]
        if slow := {number for number, life in self._disks.items() if life.is_slow}:
            made = avoiding_slow(made, slow, self._machine.cluster.policy)
        late = {number for number, life in self._nodes.items() if life.suspected}
        others = [disk for disk in made if disk.node not in late and not disk.suspect]
        if late and _hold_safely(others, self._machine.cluster.policy):
            return [replace(disk, suspect=disk.suspect or disk.node in late) for disk in made]
        return made

    def _view(self, number: int, life: _DiskLife, is_suspect: bool) -> DiskView:
        """Every allocation asks for all disks, so a view is kept until the next heartbeat replaces `life`."""
        place = self._topology.places.get(number) or Place(self.node_of(number), 0)
        node = self._nodes.get(place.node)
        is_online = life.online and node is not None and node.online
        view = life.view
        if view is None or life.place is not place or view.online != is_online or view.suspect != is_suspect:
            life.place = place
            view = life.view = DiskView(
                number,
                place.node,
                life.free_bytes,
                online=is_online,
                suspect=is_suspect,
                file_system=life.file_system,
                spins=life.spins,
                server=place.server,
                zone=place.zone,
                disk_class=place.disk_class,
                drive=place.drive,
            )
        return view

    def _with_owner(self, disk: DiskView) -> DiskView:
        if disk.number not in self.hosted:
            return disk
        weight = self.weights.get(disk.number, 1.0) if self.is_hosting else 0.0
        owner = self.owners[disk.number]
        return replace(disk, owner=owner, weight=weight, free_bytes=disk.free_bytes if weight else 0)

    def available_bytes(self, policy: Policy | None = None, *, hosted: bool = False) -> int:
        """Bytes of files that still fit, with the root's policy or another. `hosted`: as for `views`.

        Kept for a second, because computing it takes milliseconds.
        """
        policy = policy or self._machine.cluster.policy
        now_s = self._clock_s()
        computed_s, found_bytes = self._spaces.get((policy, hosted), (float("-inf"), 0))
        if now_s >= computed_s + SPACE_FRESH_S:
            found_bytes = available_bytes(self.views(hosted=hosted), policy)
            self._spaces[policy, hosted] = now_s, found_bytes
        return found_bytes

    def space_bytes(self, *, hosted: bool = False) -> tuple[int, int]:
        """Total and free bytes of all disks that are online. `hosted`: as for `views`."""
        counted_in = (disk for disk in self._disks if hosted or disk not in self.hosted)
        return space_of([self._disks[disk] for disk in counted_in if self.is_online(disk)])
