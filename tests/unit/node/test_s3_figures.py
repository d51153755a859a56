"""The sums of a node's S3 processes, and when they are a problem."""

from unittest.mock import AsyncMock

import pytest
import trio

from tests.support.waiting import until
from wormfs.cli.top import ClusterRates, next_rates
from wormfs.metrics.page import MetricsPage
from wormfs.metrics.s3_figures import KEYS_MAX, S3Figures
from wormfs.node.supervision import _wait_for_port
from wormfs.s3.meter import RequestMeter
from wormfs.settings.node import NodeConfig
from wormfs.settings.s3 import S3Config
from wormfs.system.worker import Worker

CONFIG = NodeConfig(disks=(), s3=S3Config("127.0.0.1:7480"))


def _figures(counts):
    figures, meter = S3Figures(CONFIG), RequestMeter()
    for status, count in counts.items():
        for _ in range(count):
            meter.record("PutObject", status, 0.25, 100, 7)
        figures.add(meter.take())
    return figures


async def test_reporting_goes_on_after_a_bug(autojump_clock, monkeypatch):
    monkeypatch.setattr(Worker, "contains_bugs", True)
    node = AsyncMock(**{"call.side_effect": [KeyError(7), None]})
    with trio.move_on_after(9):
        await RequestMeter().keep_reporting(node)
    assert node.call.await_count == 2


async def test_the_rates_of_a_key_are_summed_over_buckets_and_fall_to_zero(autojump_clock):
    figures, meter, rates = S3Figures(CONFIG), RequestMeter(), []
    for _ in range(2):
        for bucket in ("a", "a", "b"):
            meter.record_key("anna/k", bucket, 200, 0.25, 100, 7)
        figures.add(meter.take())
        await trio.sleep(0.3)
        rates = next_rates(rates, figures.key_samples())
        await trio.sleep(0.7)
    (key,) = ClusterRates(s3=rates).s3_keys
    assert (key.sample.name, sum(key.total.buckets), key.written_bytes_s) == ("anna/k", 3, 300)
    assert [(each.sample.name, each.read_bytes_s) for each in ClusterRates(s3=rates).shares] == [
        ("a", 14),
        ("b", 7),
    ]
    await trio.sleep(2)
    assert [each.written_bytes_s for each in next_rates(rates, figures.key_samples())] == [0, 0]
    for number in range(3 * KEYS_MAX):
        meter.record_key("", f"bucket-{number}", 200, 0.25, 100, 7)
    figures.add(meter.take())
    assert len(list(figures.key_samples())) == KEYS_MAX
    await trio.sleep(300)
    assert list(figures.key_samples()) == []


async def test_reports_add_up():
    page = MetricsPage()
    _figures({200: 3, 503: 1}).add_metrics(page)
    assert set(page.text().decode().splitlines()) >= {
        'wormfs_s3_requests_total{operation="PutObject",status="200"} 3.0',
        'wormfs_s3_request_duration_seconds_bucket{le="0.3",operation="PutObject"} 4.0',
        'wormfs_s3_request_duration_seconds_sum{operation="PutObject"} 1.0',
        "wormfs_s3_received_bytes_total 400.0",
        "wormfs_s3_sent_bytes_total 28.0",
        "wormfs_s3_failures_total 1.0",
    }


@pytest.mark.parametrize(
    ("counts", "exits", "problem"),
    [
        ({500: 9, 501: 50, 404: 50}, 2, ""),
        ({500: 10, 200: 1000}, 0, ""),
        ({500: 5, 503: 5, 200: 90}, 0, "10 of 100 S3 requests have failed in the last 5 minutes"),
        ({}, 3, "S3 processes have ended 3 times in the last 5 minutes"),
    ],
)
async def test_only_repeated_and_recent_trouble_is_a_problem(autojump_clock, counts, exits, problem):
    figures = _figures(counts)
    for _ in range(exits):
        with figures.running():
            await trio.sleep(60)
    assert figures.report().problem == problem
    await trio.sleep(300)
    assert figures.report().problem == ""


async def test_a_late_address_is_not_called_a_taken_port(caplog):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_wait_for_port, "192.0.2.1:7480", S3Figures(CONFIG))
        await until(lambda: "S3 is not served" in caplog.text, "it is logged")
        nursery.cancel_scope.cancel()
    assert "S3 starts when this machine has the address" in caplog.text
