"""The clock and the threads. Nothing here knows of servers or locks."""
