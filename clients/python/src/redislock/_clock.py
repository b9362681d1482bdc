"""The clock that measures leases."""

import math
import sys
import time

# Timers stop while the machine is suspended, so no sleep lasts longer than this before the clock is read again.
LONGEST_SLEEP = 1.0
PARKED_SLEEP = 60.0  # in a local queue, which has no leases, but can have thousands of callers

# The time of an event that has not happened. It is earlier than each reading of the clock.
LONG_AGO = -math.inf


def now() -> float:
    """Returns monotonic seconds. On Linux, they include the time in which the machine was suspended."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    return time.monotonic()
