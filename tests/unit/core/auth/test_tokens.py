"""Join tokens: who gets in with one, and as whom."""

import pytest

from wormfs.core.auth.identities import Kind
from wormfs.core.auth.tokens import (
    SHOWN_NS,
    Certificate,
    JoinToken,
    JoinView,
    Token,
    decide_join,
    hash_secret,
    outdated_tokens,
    parse_token,
)
from wormfs.core.errors import InvalidError, NotPermittedError

TOKEN = Token("17", hash_secret("secret"), Kind.CLIENT, made_ns=0, until_ns=100)
JOINING = JoinView("17", "secret", Kind.CLIENT, "laptop", "key")


class Known:
    """Implements JoiningView."""

    def __init__(self, token: Token = TOKEN, *certificates: Certificate) -> None:
        self._token = token
        self._certificates = {each.identity: each for each in certificates}

    def has_rights(self, identity: str) -> bool:
        """Of one that has no certificate yet."""
        return identity == "client/backup"

    def token(self, number: str) -> Token | None:
        """The one."""
        return self._token if number == self._token.number else None

    def certificate(self, identity: str) -> Certificate | None:
        """One of them."""
        return self._certificates.get(identity)


def test_a_token_is_text_and_back() -> None:
    token = JoinToken("a" * 64, "17", "secret")
    assert parse_token(f" {token.text}\n") == token
    assert "secret" not in repr(token)
    for wrong in ("", "worm1", token.text[:-7], token.text.replace("worm1", "worm2"), token.text[1:]):
        with pytest.raises(InvalidError, match="no whole join token") as caught:
            parse_token(wrong)
        assert "secret" not in caught.value.message


def test_a_token_is_used_by_one_key_which_may_ask_again() -> None:
    used = decide_join(Known(), JOINING, 50)
    assert (used.used_by, used.key_hash) == ("client/laptop", "key")
    assert decide_join(Known(used), JOINING._replace(name="other"), 60) == used
    with pytest.raises(NotPermittedError, match="client/laptop has used join token 17"):
        decide_join(Known(used), JOINING._replace(key_hash="another"), 60)


@pytest.mark.parametrize(
    ("token", "joining", "now_ns", "why"),
    [
        (TOKEN, JOINING._replace(number="18"), 1, "does not know this join token"),
        (TOKEN, JOINING._replace(secret="guess"), 1, "does not know this join token"),
        (TOKEN._replace(revoked=True), JOINING, 1, "was revoked"),
        (TOKEN, JOINING, 101, "has expired"),
        (TOKEN, JOINING._replace(kind=Kind.NODE), 1, "is for a client, not for a node"),
    ],
)
def test_who_is_not_admitted_is_told_why(token: Token, joining: JoinView, now_ns: int, why: str) -> None:
    with pytest.raises(NotPermittedError, match=why):
        decide_join(Known(token), joining, now_ns)


def test_two_clients_with_one_host_name_are_two_identities() -> None:
    other = Certificate("client/laptop", "another key", 0, 1)
    assert decide_join(Known(TOKEN, other), JOINING, 1).used_by == "client/laptop-2"
    assert decide_join(Known(TOKEN, other._replace(key_hash="key")), JOINING, 1).used_by == "client/laptop"
    named = TOKEN._replace(name="laptop")  # by an administrator, who means that very one
    assert decide_join(Known(named, other), JOINING, 1).used_by == "client/laptop"


def test_old_tokens_are_forgotten_a_month_after_they_expired() -> None:
    assert outdated_tokens([TOKEN], 100 + SHOWN_NS) == []
    assert outdated_tokens([TOKEN], 101 + SHOWN_NS) == [TOKEN]


def test_nobody_gets_the_rights_of_another_machine_by_its_name() -> None:
    backup = JOINING._replace(name="backup")
    assert decide_join(Known(), backup, 1).used_by == "client/backup-2"
    assert decide_join(Known(TOKEN._replace(name="backup")), backup, 1).used_by == "client/backup"
