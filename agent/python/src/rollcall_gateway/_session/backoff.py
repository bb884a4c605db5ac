"""Retry delays, as pure functions of the failure count and a random number between 0 and 1."""

from __future__ import annotations

from typing import NamedTuple


class Backoff(NamedTuple):
    """Capped exponential backoff, with jitter so that clients do not retry in lockstep."""

    min: float
    max: float
    #: The range of the random factor that is applied to each delay.
    jitter: tuple[float, float]

    def pause(self, previous_failures: int, random: float) -> float:
        """Returns the delay in seconds after a failure that was preceded by `previous_failures` others."""
        doubled = min(self.min * 2.0 ** min(previous_failures, 16), self.max)
        least, greatest = self.jitter
        return doubled * (least + (greatest - least) * random)


#: Jitter of 50% to 100% of the delay.
EQUAL_JITTER = (0.5, 1.0)
#: Jitter of plus or minus 20%, as in gRPC retries.
GRPC_JITTER = (0.8, 1.2)


def advised(wait: float, random: float) -> float:
    """Adds up to 10% jitter to a delay that a node requested, because many clients may receive the same value."""
    return wait * (1 + random / 10)
