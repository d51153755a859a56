"""`alerts.mute` takes exactly the alerts that nodes can send."""

import re
from pathlib import Path

from wormfs.core.alert_names import ALERT_NAMES

ROOT = Path(__file__).parents[3]
NAME = r"[A-Z][a-z0-9]+(?:[A-Z][a-z]+)+|Unhealthy"


def test_the_names_are_those_of_the_code_and_of_the_manual():
    texts = [
        file.read_text() for name in ("node", "hosting") for file in (ROOT / "wormfs" / name).rglob("*.py")
    ]
    code = "".join(text for text in texts if re.search(r"\b(Problem|Alert)\(", text))
    assert set(re.findall(f'"({NAME})"', code)) == set(ALERT_NAMES)
    manual = (ROOT / "docs/monitoring/README.md").read_text()
    rows = re.findall(r"^\| ([\w, ]+) \| (?:critical|warning|either)", manual, re.MULTILINE)
    assert set(", ".join(rows).split(", ")) == set(ALERT_NAMES)
