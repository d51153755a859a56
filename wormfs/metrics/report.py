"""A process's part of a bug report: versions, settings, the end of its log, and what its tasks wait for."""

import dataclasses
import json
import logging
import os
import platform
import re
import traceback
from collections import Counter, deque
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import FrameType
from typing import Any

import trio

from wormfs.settings.loader import key_of
from wormfs.system.machine import package_version

RECORDS_MAX = 1000
_TEXT_MAX = 1000
_SECRET_KEY = re.compile(r"(token|password|secret|key|webhooks?|command)$")
_OUR_LOGGERS = ("wormfs", "fuse_client")
_records: deque[dict[str, Any]] = deque(maxlen=RECORDS_MAX)


class LogTail(logging.Handler):
    """Keeps the last records for `process_report`.

    A record's template is kept apart from its values. So `wormfs debug --no-names` need not guess which
    words of a line are names.
    """

    def emit(self, record: logging.LogRecord) -> None:
        """Keep a record."""
        try:
            template, values = str(record.msg), record.args
            if not record.name.startswith(_OUR_LOGGERS) or not isinstance(values, tuple):
                template, values = "%s", (record.getMessage(),)
            kept = {
                "time_s": record.created,
                "level": record.levelname.lower(),
                "part": record.name,
                "template": template,
                "values": [
                    each if isinstance(each, int | float) else str(each)[:_TEXT_MAX] for each in values
                ],
            }
            if record.exc_info and (error := record.exc_info[1]):
                kept["stack"] = [*_error_lines(error)]
                kept["error"] = str(error)[:_TEXT_MAX]
            _records.append(kept)
        except Exception:
            self.handleError(record)


def _error_lines(error: BaseException) -> Iterator[str]:
    yield from _places(traceback.walk_tb(error.__traceback__))
    yield type(error).__name__
    for part in error.exceptions if isinstance(error, BaseExceptionGroup) else ():
        yield from _error_lines(part)


def _places(frames: Iterable[tuple[FrameType, int]]) -> tuple[str, ...]:
    return tuple(f"{frame.f_globals.get('__name__')}:{line} {frame.f_code.co_name}" for frame, line in frames)


def _stacks(task: trio.lowlevel.Task) -> Iterator[tuple[str, ...]]:
    yield tuple(place for place in _places(task.iter_await_frames()) if not place.startswith("trio."))
    for nursery in task.child_nurseries:
        for child in nursery.child_tasks:
            yield from _stacks(child)


def plain_settings(config: Any) -> Any:
    """Settings as JSON has them, without secrets."""
    if isinstance(config, tuple):
        return [plain_settings(each) for each in config]
    if not dataclasses.is_dataclass(config):
        return str(config) if isinstance(config, Path) else config
    values = {key_of(field.name): getattr(config, field.name) for field in dataclasses.fields(config)}
    return {
        key: "(secret)" if value and _SECRET_KEY.search(key) else plain_settings(value)
        for key, value in values.items()
    }


def machine_facts() -> dict[str, Any]:
    """Versions and size of this machine."""
    return {
        "version": package_version(),
        "python": platform.python_version(),
        "kernel": platform.release(),
        "architecture": platform.machine(),
        "processors": os.cpu_count(),
        "memory_bytes": os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"),
        "load": os.getloadavg(),
    }


def process_report(config: object) -> str:
    """The report of this process, as JSON. `config`: a dataclass of its settings."""
    root = trio.lowlevel.current_root_task()
    stacks = Counter(filter(None, _stacks(root) if root else ()))
    return json.dumps(
        {
            "machine": machine_facts(),
            "settings": plain_settings(config),
            "tasks": [{"count": count, "stack": stack} for stack, count in sorted(stacks.items())],
            "log": list(_records.copy()),
        }
    )
