"""Holds back deletions by age while the date is in doubt.

A server renews its certificate two months before the end. If it finds it expired, either the server was off
for that long, or its clock is wrong. It cannot tell which. So it serves, but gives the admin a week to set
the clock before the trash, lifecycle rules and the end of an old CA go by the new date.
"""

from wormfs.security.credentials import own

DOUBT_S = 7 * 86400


def doubted_until_s(now_s: float) -> float:
    """Until when this server doubts its date, in seconds since 1970 UTC; 0 if it does not."""
    credentials = own()
    if credentials is None:
        return 0
    has_expired = now_s > credentials.certificate.not_valid_after_utc.timestamp()  # it is not noted yet
    since_s = now_s if has_expired else credentials.found_expired_s
    return since_s + DOUBT_S if since_s and since_s <= now_s < since_s + DOUBT_S else 0
