"""What `make bench-peers` wants of WormFS."""

from benches.peers.comparison import Comparison
from benches.peers.site import HDD, SSD, Hardware
from benches.peers.spinning_disks import BUSY
from benches.peers.systems import CEPH
from benches.peers.workloads import DAY, MOVE, SIZES, STANDARD
from benches.results import short_ratios

_OF_BEST_PEER = 1.2
"""For each row of the standard workload, and of its other sizes. The others are to MooseFS, or to Ceph."""
_DAY_MEAN = {SSD: 1.2, HDD: 1.5}
_DAY_MEAN_ON_SLOW_LINKS = 1.35
"""With spinning disks."""
_MEDIA_ROWS = {
    f"{doing}_{what}": 0.9 for doing in ("read", "write") for what in ("film", "4_films", "photos_5m")
}
_COLD_READS = dict.fromkeys(("seek_64k_8_threads", "read_documents_200k", "read_mails_8k"), 1.0)
"""From fast disks."""
_OF_CEPH = {"postgres_4_clients": 3.0}
"""With spinning disks and slow links, where no other row may lose to Ceph."""
_DAY_ROW = {SSD: 0.6, HDD: 0.8}
_DAY_EXCEPTIONS = {"postgres_4_clients": 0.4}
"""Each transaction waits for etcd. MooseFS has one master, which does not sync."""
_MOVE_ROWS = {
    "move_in": 3.0,
    "cold_stat": 0.4,
    "cold_read": 1.0,
    "cold_du": 0.6,
    "bystander_p99": 0.8,
    "data_of_space_used": 1.8,
}
"""On spinning disks."""
_MOST_BUSY_MS = {"write_film": 10.0, "read_film": 8.0, "write_photos_5m": 70.0}


def missed(found: Comparison, hardware: Hardware) -> list[str]:
    """A line for each goal that the medians miss on this hardware."""
    disks = hardware.disks
    is_slow = disks == HDD and hardware.link_mbit_s > 0
    of_best = dict.fromkeys([*found.rows_of(STANDARD), *found.rows_of(SIZES)], _OF_BEST_PEER)
    lines = short_ratios(found.ratios().get("wormfs", {}), of_best)
    wanted = dict.fromkeys(found.rows_of(DAY), _DAY_ROW[disks]) | _DAY_EXCEPTIONS | _MEDIA_ROWS
    if disks == HDD:
        wanted |= {name: _MOVE_ROWS[name] for name in found.rows_of(MOVE)}
    else:
        wanted |= _COLD_READS
    lines += short_ratios(found.ratios_to("wormfs", "moosefs"), wanted)
    if is_slow:
        of_ceph = dict.fromkeys(found.rows_of(DAY), 1.0) | _OF_CEPH
        lines += [f"beside Ceph, {each}" for each in short_ratios(found.ratios_to("wormfs", CEPH), of_ceph)]
    day_mean = _DAY_MEAN_ON_SLOW_LINKS if is_slow else _DAY_MEAN[disks]
    for mean in found.means():
        if (mean.workload, mean.system, mean.peer) == (DAY, "wormfs", "moosefs"):
            lines += short_ratios({"the day's mean": mean.ratio}, {"the day's mean": day_mean})
    for name, row in found.rows("wormfs").items():
        if name in _MOST_BUSY_MS and row.details.get(BUSY, 0) > _MOST_BUSY_MS[name]:
            lines.append(
                f"{name}: disks busy for {row.details[BUSY]:.1f} ms, at most {_MOST_BUSY_MS[name]:g}"
            )
    return lines + [f"{system}: {count} failovers" for system, count in found.failovers.items() if count]
