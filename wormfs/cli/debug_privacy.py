"""Keeps secrets, and on request all names, out of the archive of `wormfs debug`.

Names cannot be found in free text: a file may be called anything. So every text counts as a name, except
those that are listed here because they come from the program itself.
"""

import re
from typing import Any

_SECRET = re.compile(
    r"\b(?:worm1|wormkey|clusterkey1)\.[^\s\"]{16,}"
    r"|-----BEGIN [A-Z ]*PRIVATE KEY-----.*?-----END [A-Z ]*PRIVATE KEY-----"
    r"|(?<=://)[^\s/@\"]+(?=@)",
    re.DOTALL,
)
_OF_THE_PROGRAM = frozenset(
    {"alert", "architecture", "codec", "engine", "health", "kernel", "kind", "level", "operation", "part"}
    | {"python", "severity", "stack", "state", "template", "version"}
)
_LABELS_OF_THE_PROGRAM = _OF_THE_PROGRAM | {
    "certificate",
    "disk",
    "le",
    "method",
    "problem",
    "purpose",
    "role",
    "status",
    "unit",
}
_LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')


def without_secrets(text: str) -> str:
    """Remove join tokens, API keys, cluster keys, private keys and logins in URLs. No log should have any."""
    return _SECRET.sub("(secret)", text)


class Aliases:
    """Replaces texts by `text-1`, `text-2`, ... Equal texts get the same alias, so nodes can be followed."""

    def __init__(self) -> None:
        self._given: dict[str, str] = {}

    def of(self, text: str) -> str:
        """The alias of a text."""
        return text and self._given.setdefault(text, f"text-{len(self._given) + 1}")

    def in_json(self, plain: Any) -> Any:
        """A copy of JSON data with aliases. Its keys are names of fields, and stay."""
        if isinstance(plain, dict):
            is_alert = "severity" in plain
            kept = _OF_THE_PROGRAM | {"name"} if is_alert else _OF_THE_PROGRAM
            return {key: value if key in kept else self.in_json(value) for key, value in plain.items()}
        if isinstance(plain, list | tuple):
            return [self.in_json(each) for each in plain]
        return self.of(plain) if isinstance(plain, str) else plain

    def in_metrics(self, text: str) -> str:
        """Metrics with aliases in their labels."""

        def label(found: re.Match[str]) -> str:
            return found[0] if found[1] in _LABELS_OF_THE_PROGRAM else f'{found[1]}="{self.of(found[2])}"'

        return _LABEL.sub(label, text)
