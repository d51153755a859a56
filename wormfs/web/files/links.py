"""Sharing links. A link is an encrypted note that every server of the cluster can read."""

import base64
import json
from collections.abc import Callable
from typing import NamedTuple

from cryptography.fernet import Fernet, InvalidToken

from wormfs.core.errors import NotFoundError

ENDED = "this link has ended, or its file is gone: ask the sender for a new link"


class LinkToken(NamedTuple):
    """Lets anybody read one file with the maker's rights."""

    maker: str
    mark: str
    """Of the maker's account: the link ends with the password, or with access to files."""
    path: str
    inode: int
    """Another file at the same path is not shared."""
    issued_s: float
    """As in Person. An API key of the same name that was made later is not the maker."""
    until_ns: int
    """Nanoseconds since 1970 UTC."""
    number: str = ""
    """Of its record at the master: the link ends with that record. Empty: it has none."""


class Links:
    """Writes and reads the tokens in links."""

    def __init__(self, secret: Callable[[], bytes]) -> None:
        """`secret` gives 32 bytes. With another secret all links end."""
        self._secret = secret

    def _cipher(self) -> Fernet:
        return Fernet(base64.urlsafe_b64encode(self._secret()))

    def token_of(self, link: LinkToken) -> str:
        """The text for the URL."""
        # Release 0.4.0 cannot check a record. Text behind the JSON makes it refuse the link.
        text = f"{json.dumps(link[:-1], ensure_ascii=False)}\n{link.number}"
        return self._cipher().encrypt(text.encode()).decode().rstrip("=")

    def read(self, token: str, now_ns: int) -> LinkToken:
        """The link of a token. Raises NotFoundError for a false token, and after the link's end."""
        try:
            fields, _, number = self._cipher().decrypt(token + "=" * (-len(token) % 4)).partition(b"\n")
            link = LinkToken(*json.loads(fields))._replace(number=number.decode())
        except InvalidToken, ValueError:
            raise NotFoundError(ENDED) from None
        if now_ns >= link.until_ns:
            raise NotFoundError(ENDED)
        return link
