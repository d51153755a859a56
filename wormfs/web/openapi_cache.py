"""Has a child process make the OpenAPI document once. This process would keep several MiB for its models."""

import logging
import sys
from subprocess import CalledProcessError

import trio

from wormfs.core.errors import UnavailableError

_COMMAND = (sys.executable, "-P", "-m", "wormfs.web.openapi")
_LIMIT_S = 60.0
log = logging.getLogger(__name__)


class OpenApiCache:
    """The child runs in `nursery`, so that clients that leave cannot start it again and again."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._text = b""
        self._ended: trio.Event | None = None  # while the child runs

    async def text(self) -> bytes:
        """The document. Raises UnavailableError."""
        if not self._text:
            if self._ended is None:
                self._ended = trio.Event()
                self._nursery.start_soon(self._make, self._ended)
            await self._ended.wait()
        if not self._text:
            raise UnavailableError("the OpenAPI document could not be made: try again, or see the node's log")
        return self._text

    async def _make(self, ended: trio.Event) -> None:
        try:
            with trio.fail_after(_LIMIT_S):
                self._text = (await trio.run_process(_COMMAND, capture_stdout=True)).stdout
        except trio.TooSlowError:
            log.error("the OpenAPI document was not made within %.0f s", _LIMIT_S)
        except (OSError, CalledProcessError) as error:
            log.error("the OpenAPI document could not be made: %s", error)
        finally:
            self._ended = None
            ended.set()
