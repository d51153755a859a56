"""Several values in one text: commas, and the braces of a shell."""

import re

EXPANDED_MAX = 1000
_BRACES = re.compile(r"\{([^{}]*)\}")
_TOO_MANY = f"it names more than {EXPANDED_MAX} items"


def split_commas(text: str) -> list[str]:
    """The items between commas, without empty ones. A comma in braces separates nothing."""
    return [item.strip() for item in re.split(r",(?![^{}]*\})", text) if item.strip()]


def expand_braces(text: str) -> list[str]:
    """The items of `disk-{1..6}`, `disk-{01..12}`, `sd{b..e}` or `{ssd,hdd}-1`, in their order."""
    first, *rest = _BRACES.split(text)
    items = [first]
    for inside, after in zip(rest[::2], rest[1::2], strict=True):
        choices = _choices(inside)
        if len(items) * len(choices) > EXPANDED_MAX:
            raise ValueError(_TOO_MANY)
        items = [item + choice + after for item in items for choice in choices]
    if re.search("[{}]", items[0]):
        raise ValueError("braces come in pairs, and do not nest")
    return items


def _choices(inside: str) -> list[str]:
    if numbers := re.fullmatch(r"([0-9]{1,9})\.{2,3}([0-9]{1,9})", inside):
        first, last = int(numbers[1]), int(numbers[2])
        if last - first >= EXPANDED_MAX:
            raise ValueError(_TOO_MANY)
        width = len(numbers[1]) if numbers[1].startswith("0") else 0
        choices = [f"{number:0{width}}" for number in range(first, last + 1)]
    elif letters := re.fullmatch(r"([a-z])\.{2,3}([a-z])|([A-Z])\.{2,3}([A-Z])", inside):
        first, last = map(ord, filter(None, letters.groups()))
        choices = [chr(code) for code in range(first, last + 1)]
    else:
        choices = [each.strip() for each in inside.split(",")] if "," in inside else []
    if not choices:
        raise ValueError("braces hold a rising range such as {1..6}, or a list such as {a,b}")
    return choices
