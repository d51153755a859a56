"""Turns counters into the text that Prometheus reads.

prometheus-client takes long to import. So a thread imports it at the first scrape, not at the start.
"""

import importlib
from collections.abc import Iterable, Mapping
from itertools import accumulate
from typing import TYPE_CHECKING

from wormfs.core.timings import BOUNDS_S, Timing
from wormfs.metrics.process import ProcessFigures
from wormfs.security.credentials import own
from wormfs.system.machine import package_version
from wormfs.system.threads import in_own_thread

if TYPE_CHECKING:
    from prometheus_client import Metric

_BOUNDS = [*map(repr, BOUNDS_S), "+Inf"]


class MetricsPage:
    """The metrics of one scrape: a collector of prometheus-client. All names get the prefix `wormfs_`."""

    def __init__(self) -> None:
        self._families: dict[str, Metric] = {}

    def _family(self, name: str, text: str, kind: str) -> Metric:
        if name not in self._families:
            from prometheus_client import Metric  # noqa: PLC0415

            self._families[name] = Metric(f"wormfs_{name}", text, kind)
        return self._families[name]

    def gauge(self, name: str, text: str, value: float, /, **labels: str) -> None:
        """Add a figure that goes up and down. `text` explains it."""
        family = self._family(name, text, "gauge")
        family.add_sample(family.name, labels, value)

    def counter(self, name: str, text: str, value: float, /, **labels: str) -> None:
        """Add a figure that only grows. `name` ends with `_total`."""
        family = self._family(name.removesuffix("_total"), text, "counter")
        family.add_sample(f"{family.name}_total", labels, value)

    def histogram(self, name: str, text: str, timing: Timing, /, **labels: str) -> None:
        """Add latencies."""
        family = self._family(name, text, "histogram")
        for bound, count in zip(_BOUNDS, accumulate(timing.buckets), strict=True):
            family.add_sample(f"{family.name}_bucket", {**labels, "le": bound}, count)
        family.add_sample(f"{family.name}_count", labels, timing.count)
        family.add_sample(f"{family.name}_sum", labels, timing.total_s)

    def operations(self, prefix: str, label: str, timings: Mapping[str, Timing]) -> None:
        """Add `PREFIX_duration_seconds` for each operation that has happened, and `PREFIX_failures_total`.

        Failures have a series from the start: Prometheus sees no increase in a series that begins at 1.
        """
        for name, timing in sorted(timings.items()):
            labels = {label: name}
            if timing.count:
                self.histogram(f"{prefix}_duration_seconds", "Time from request to reply.", timing, **labels)
            text = "Ended by an I/O error, or for lack of space."
            self.counter(f"{prefix}_failures_total", text, timing.failures, **labels)

    def collect(self) -> Iterable[Metric]:
        """For prometheus-client."""
        return self._families.values()

    def text(self) -> bytes:
        """All metrics, and the standard ones of a process, in the text format 0.0.4."""
        from prometheus_client import PROCESS_COLLECTOR, generate_latest  # noqa: PLC0415

        return generate_latest(self) + generate_latest(PROCESS_COLLECTOR)


async def new_page(figures: ProcessFigures, role: str) -> MetricsPage:
    """A page with the metrics that nodes and mounts have in common. `role`: node or mount."""
    await in_own_thread(importlib.import_module, "prometheus_client")
    page = MetricsPage()
    page.gauge("build_info", "The program of this process.", 1, version=package_version(), role=role)
    page.histogram("event_loop_lag_seconds", "How late a timer of the process fired.", figures.lag)
    credentials = own()
    for kind, ends_s in (credentials.ends_s() if credentials else {}).items():
        text = "When the certificate is no longer valid."
        page.gauge("certificate_expiry_timestamp_seconds", text, ends_s, certificate=kind)
    return page
