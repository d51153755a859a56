"""Names of zones, servers and disk classes."""

import re

from wormfs.core.values.amounts import parse_policy

LABEL_MAX = 63
_LABEL = re.compile(rf"[A-Za-z0-9][A-Za-z0-9._-]{{0,{LABEL_MAX - 1}}}")
LABEL_FORM = f"up to {LABEL_MAX} letters, digits, dots, hyphens and underscores"


def is_label(text: str) -> bool:
    """Whether a zone, a server or a disk class may have this name."""
    return _LABEL.fullmatch(text) is not None


def parse_label(value: object) -> str:
    """A name in lower case, so that `Rack-1` is no other zone than `rack-1`. Raises ValueError."""
    text = str(value).strip() if isinstance(value, str | int) and not isinstance(value, bool) else ""
    if not is_label(text):
        raise ValueError(f"a name has {LABEL_FORM}, and begins with a letter or digit")
    return text.lower()


def parse_classed_policy(value: object) -> tuple[int, int, str]:
    """The k, m and class of `4+2@hdd`; the class of `4+2` is empty. Raises ValueError."""
    widths, at, name = value.partition("@") if isinstance(value, str) else (value, "", "")
    return *parse_policy(widths), parse_label(name) if at else ""
