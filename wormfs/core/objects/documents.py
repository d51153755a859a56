"""Reads the XML documents of S3 requests, within limits and without entities."""

import re
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import NoReturn
from xml.etree.ElementTree import Element, TreeBuilder
from xml.parsers import expat

from wormfs.core.errors import S3Error

DEPTH_MAX = 8
ELEMENTS_MAX = 60_000
"""Enough for 10,000 parts with their checksums."""
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_INTEGER = re.compile(r"-?[0-9]{1,18}")


def malformed(why: str) -> S3Error:
    """The error for a document that does not follow its schema."""
    return S3Error.of("MalformedXML", why)


def not_implemented(what: str) -> S3Error:
    """The error for a feature of S3 that WormFS lacks."""
    return S3Error.of("NotImplemented", f"WormFS does not implement {what}")


def parse_xml(document: bytes, *roots: str) -> Element:
    """The root element, which has one of these names. Tags lose their namespaces. Raises S3Error."""
    builder, depth, count = TreeBuilder(), 0, 0

    def start(tag: str, _attributes: object) -> None:
        nonlocal depth, count
        depth, count = depth + 1, count + 1
        if depth > DEPTH_MAX or count > ELEMENTS_MAX:
            raise malformed(f"a document has at most {DEPTH_MAX} levels and {ELEMENTS_MAX} elements")
        builder.start(tag.rpartition(":")[2], {})

    def end(tag: str) -> None:
        nonlocal depth
        depth -= 1
        builder.end(tag.rpartition(":")[2])

    def refuse_doctype(*_: object) -> NoReturn:
        raise malformed("a document must have no DOCTYPE and no entities")

    parser = expat.ParserCreate("utf-8")
    parser.buffer_text = True
    parser.StartElementHandler, parser.EndElementHandler = start, end
    parser.CharacterDataHandler, parser.StartDoctypeDeclHandler = builder.data, refuse_doctype
    try:
        parser.Parse(document, True)
    except expat.ExpatError as error:
        raise malformed(f"the XML cannot be read: {error}") from None
    root = builder.close()
    if root.tag not in roots:
        raise malformed(f"the document must be a {roots[0]}")
    return root


def check_children(element: Element, *known: str) -> None:
    """Refuse other children: to ignore one would promise something that does not happen."""
    for child in element:
        if child.tag not in known:
            raise not_implemented(f"{child.tag[:60]} in {element.tag}")


def required(element: Element, path: str) -> str:
    """The text of a child. Raises S3Error if there is no such child."""
    text = element.findtext(path)
    if text is None:
        raise malformed(f"{element.tag} needs {path}")
    return text


def integer(text: str, what: str, least: int = 0, code: str = "InvalidArgument") -> int:
    """A decimal number. Raises S3Error."""
    if not _INTEGER.fullmatch(text.strip(" \t\r\n")) or int(text) < least:
        raise S3Error.of(code, f"{what} must be a whole number, at least {least}")
    return int(text)


def boolean(text: str | None) -> bool:
    """`true` or `false`; None is false. Raises S3Error."""
    word = "false" if text is None else text.strip().lower()
    if word not in ("true", "false"):
        raise malformed("a boolean is true or false")
    return word == "true"


def date_ns(text: str, what: str) -> int:
    """A time in ISO 8601, as nanoseconds since 1970 UTC. Raises S3Error."""
    try:
        found = datetime.fromisoformat(text.strip() if "T" in text else "")
    except ValueError:
        raise S3Error.of("InvalidArgument", f"{what} must be a time such as 2030-01-31T00:00:00Z") from None
    return (found.replace(tzinfo=found.tzinfo or UTC) - EPOCH) // timedelta(microseconds=1) * 1000


def checked_tags(pairs: Iterable[tuple[str, str]], count_max: int = 10) -> dict[str, str]:
    """Tags within S3's limits, sorted. Raises S3Error."""
    tags: dict[str, str] = {}
    for key, value in pairs:
        if not 0 < len(key) <= 128 or len(value) > 256 or key in tags or len(tags) == count_max:
            raise S3Error.of(
                "InvalidTag",
                f"give at most {count_max} tags: distinct keys of up to 128 characters and values of 256",
            )
        tags[key] = value
    return dict(sorted(tags.items()))


def tags_in(element: Element, count_max: int = 10) -> dict[str, str]:
    """The `Tag` elements below an element. Raises S3Error."""
    pairs = ((required(each, "Key"), required(each, "Value")) for each in element.iter("Tag"))
    return checked_tags(pairs, count_max)
