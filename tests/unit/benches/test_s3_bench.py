"""The S3 bench notices wrong bytes, and compares with the right peer and goal."""

from io import BytesIO

from benches.s3.load import SIZES, Case, Contents
from benches.s3.report import Report

SMALL, LARGE = Case("PUT", SIZES[0], 1), Case("PUT", SIZES[2], 16)


def test_only_the_exact_bytes_of_an_object_match() -> None:
    contents = Contents(600_000)
    data, following = bytes(contents.of(7)), bytes(contents.of(8))
    assert contents.matches(7, BytesIO(data))
    for wrong in (b"", data[:-1], data + following[-1:], data[:-1] + bytes([data[-1] ^ 1]), following):
        assert not contents.matches(7, BytesIO(wrong))


def test_large_transfers_have_the_higher_goal() -> None:
    rates = {"wormfs": 60.0, "minio": 100.0, "garage": 10.0}
    report = Report(dict.fromkeys([SMALL, LARGE, Case("LIST", SIZES[2], 1)], rates))
    assert report.short() == ["PUT 256MiB, 16 clients: ratio 0.60 of 1.0"]


def test_second_ratio_leaves_out_a_peer_that_does_not_sync() -> None:
    report = Report({SMALL: {"wormfs": 50.0, "minio": 25.0, "seaweedfs": 100.0}})
    row = report.as_json()["rows"][SMALL.name]
    assert (row["ratio"], row["ratio_to_syncing_peers"]) == (0.5, 2.0)


def test_row_that_was_not_measured_has_no_ratio() -> None:
    report = Report({SMALL: {"minio": 100.0}}, {"wormfs": "1", "minio": "2"})
    assert "| PUT 4KiB, 1 client, op/s | - | 100 | - | 0.5 | - |" in report.as_markdown()
    assert not report.short()
