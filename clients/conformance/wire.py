"""A proxy that only delays, as a program that prints its port. Usage: wire.py TARGET_PORT ROUND_TRIP_S

The other proxies share one core with all scenarios. If they are a second late, healthy servers look like an outage.
"""

import sys

from proxy import Proxy

proxy = Proxy(int(sys.argv[1]))
proxy.round_trip_s = float(sys.argv[2])
print(proxy.port, flush=True)
sys.stdin.read()  # The program ends with the harness.
