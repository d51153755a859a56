"""A mount keeps trying to serve its metrics while another process has the address."""

from types import SimpleNamespace

import pytest
import trio

from fuse_client import insight
from wormfs.core.errors import ConfigError


@pytest.mark.parametrize(("taken_s", "warnings"), [(0.5, 0), (30, 1)])
async def test_only_an_address_that_stays_taken_is_logged(autojump_clock, caplog, taken_s, warnings):
    async def serve(address, *, task_status):
        if trio.current_time() < taken_s:
            raise ConfigError(f"cannot listen on {address}: another process does")
        scope.cancel()
        await trio.sleep_forever()

    with trio.CancelScope() as scope:
        await insight._serve(SimpleNamespace(serve=serve), "unix:sock")
    assert trio.current_time() == pytest.approx(taken_s, abs=1)
    assert caplog.text.count("metrics are not served") == warnings
