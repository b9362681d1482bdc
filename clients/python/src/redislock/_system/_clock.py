"""The clock that measures leases."""

import math
import sys
import time

# Timers stop while the machine is suspended, so no sleep lasts longer than this before the clock is read again.
MAX_SLEEP = 1.0
# A local queue can have thousands of callers. But a thread must wake up to get an exception that another one has set.
PARKED_SLEEP = 3.0

# The time of an event that has not happened. It is earlier than each reading of the clock.
LONG_AGO = -math.inf


def now() -> float:
    """Returns monotonic seconds. On Linux, they include the time in which the machine was suspended."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    return time.monotonic()
