"""Whose turn it is at a disk: small requests, then streams, then background work. Nobody starves. Pure."""

from collections.abc import Mapping
from enum import IntEnum
from math import inf
from typing import Final


class Rank(IntEnum):
    """A kind of work. The lowest goes first."""

    SMALL = 0
    STREAM = 1
    BACKGROUND = 2


PATIENCE_S: Final = {Rank.SMALL: inf, Rank.STREAM: 0.05, Rank.BACKGROUND: 0.25}
"""A rank that has waited so long since its last turn gets one turn before the others."""


class Turns:
    """Chooses among the ranks that wait for one resource."""

    def __init__(self) -> None:
        self._ended_s = dict.fromkeys(Rank, -inf)

    def choose(self, since_s: Mapping[Rank, float], now_s: float) -> Rank:
        """`since_s`: for each rank that waits, at least one, when its oldest request arrived."""
        starved = [
            rank for rank in since_s if now_s - max(since_s[rank], self._ended_s[rank]) >= PATIENCE_S[rank]
        ]
        return max(starved) if starved else min(since_s)

    def ended(self, rank: Rank, now_s: float) -> None:
        """A turn is over."""
        self._ended_s[rank] = now_s
