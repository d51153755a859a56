"""A child process makes the OpenAPI document."""

import sys

import pytest
import trio

from wormfs.core.errors import UnavailableError
from wormfs.web import openapi_cache
from wormfs.web.openapi_cache import OpenApiCache

pytestmark = pytest.mark.process
PYTHON = (sys.executable, "-c")
PRINT = "print('{}', end='')"


async def test_it_runs_once_also_if_the_first_client_leaves(tmp_path, monkeypatch, nursery):
    counting = f"import sys; open(sys.argv[1], 'a').write('x'); {PRINT}"
    monkeypatch.setattr(openapi_cache, "_COMMAND", (*PYTHON, counting, tmp_path / "runs"))
    cache = OpenApiCache(nursery)
    with trio.move_on_after(0) as first:
        await cache.text()
    assert first.cancelled_caught
    assert [await cache.text(), await cache.text()] == [b"{}", b"{}"]
    assert (tmp_path / "runs").read_text() == "x"


@pytest.mark.parametrize(
    ("failing", "limit_s", "cause"),
    [
        (("/no/such/python",), 60, "No such file"),
        ((*PYTHON, "print('{'); exit(3)"), 60, "exit status 3"),
        ((*PYTHON, "import signal; signal.pause()"), 0.1, "not made within"),
    ],
)
async def test_a_failure_is_logged_and_not_cached(monkeypatch, nursery, caplog, failing, limit_s, cause):
    cache = OpenApiCache(nursery)
    with monkeypatch.context() as patch:
        patch.setattr(openapi_cache, "_COMMAND", failing)
        patch.setattr(openapi_cache, "_LIMIT_S", limit_s)
        with pytest.raises(UnavailableError, match="could not be made"):
            await cache.text()
    assert cause in caplog.text
    monkeypatch.setattr(openapi_cache, "_COMMAND", (*PYTHON, PRINT))
    assert await cache.text() == b"{}"
