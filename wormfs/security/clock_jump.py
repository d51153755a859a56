"""Holds back deletions by age while the date is in doubt.

A server renews its certificate two months before the end. If it finds it expired, either the server was off
for that long, or its clock is wrong. It cannot tell which. So it serves, but gives the admin a week to set
the clock. Whatever deletes by age takes the time from deletion_time_ns(), and not from the clock.
"""

from wormfs.security.credentials import ClockJump, TlsCredentials, own

HOLD_S = 7 * 86400


def current_jump(credentials: TlsCredentials, now_s: float) -> ClockJump | None:
    """The jump that puts this time in doubt, if there is one.

    If the clock goes back, but not to before the jump, it may still be wrong. The week then begins again.
    """
    end_s, noted = int(credentials.certificate.not_valid_after_utc.timestamp()), credentials.clock_jump
    if now_s > end_s:
        return ClockJump(min(end_s, noted.from_s) if noted else end_s, int(now_s))
    if noted and noted.from_s < now_s < noted.to_s + HOLD_S:
        return ClockJump(noted.from_s, min(noted.to_s, int(now_s)))
    return None


def deletions_held_until_s(now_s: float) -> float:
    """Until when this server holds deletions back, in seconds since 1970 UTC; 0 if it does not."""
    credentials = own()
    jump = current_jump(credentials, now_s) if credentials is not None else None
    return jump.to_s + HOLD_S if jump else 0


def deletion_time_ns(now_ns: int) -> int:
    """The time for deletions by age: `now_ns`, or while that is in doubt 0, at which nothing is old."""
    return 0 if deletions_held_until_s(now_ns / 1e9) else now_ns
