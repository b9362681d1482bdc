"""A proxy as a program that prints its port. Usage: wire.py TARGET_PORT ROUND_TRIP_S

The other proxies share one core with all scenarios. If they are a second late, healthy servers look like an outage.
A line `IDLE_S SPARED` makes it forget its idle connections. It then prints `ok`.
"""

import sys

from proxy import Proxy

proxy = Proxy(int(sys.argv[1]))
proxy.round_trip_s = float(sys.argv[2])
print(proxy.port, flush=True)
for line in sys.stdin:  # The program ends with the harness.
    idle_s, spared = line.split()
    proxy.forget_idle(float(idle_s), spared.encode())
    print("ok", flush=True)
