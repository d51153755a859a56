"""Nobody can guess passwords fast."""

import pytest

from wormfs.core.auth.attempts import LIMIT_OF_ADDRESS, LIMIT_OF_BOTH, LIMIT_OF_NAME, PAUSE_S, Attempts
from wormfs.core.errors import RefusedError


def test_too_many_attempts_for_a_name_must_wait() -> None:
    attempts = Attempts()
    for _ in range(LIMIT_OF_BOTH):
        attempts.begin("anna", "192.0.2.1", 100.0)
    with pytest.raises(RefusedError, match="try again in 290 s"):
        attempts.begin("anna", "192.0.2.1", 110.0)
    attempts.begin("bert", "192.0.2.1", 110.0)
    attempts.begin("anna", "192.0.2.2", 110.0)  # a stranger's attempts do not keep anna out
    attempts.begin("anna", "192.0.2.1", 100.0 + PAUSE_S)


def test_one_address_cannot_try_many_names_nor_many_addresses_one_name() -> None:
    attempts = Attempts()
    for number in range(LIMIT_OF_ADDRESS):
        attempts.begin(f"user-{number}", f"2001:db8::{number:x}", 0.0)  # all are of one network
    with pytest.raises(RefusedError):
        attempts.begin("another", "2001:db8::ffff", 0.0)
    for number in range(LIMIT_OF_NAME):
        attempts.begin("anna", f"198.51.100.{number}", 0.0)
    with pytest.raises(RefusedError):
        attempts.begin("anna", "203.0.113.1", 0.0)


def test_attempts_with_the_right_password_do_not_count() -> None:
    attempts = Attempts()
    for _ in range(3 * LIMIT_OF_NAME):
        attempts.begin("anna", "192.0.2.1", 0.0)
        attempts.succeeded("anna", "192.0.2.1")


def test_the_memory_for_counts_is_limited() -> None:
    """The oldest counts are forgotten: an attempt makes three."""
    attempts = Attempts()
    for _ in range(LIMIT_OF_BOTH):
        attempts.begin("anna", "192.0.2.1", 0.0)
    for number in range(10_000 // 3 + 1):
        attempts.begin(f"user-{number}", f"10.{number >> 8}.{number & 255}.1", 0.0)
    attempts.begin("anna", "192.0.2.1", 0.0)
