"""Reads the report of `redis-lock doctor`."""

import json
import re
from typing import Any

from servers import Server, eventually
from site_under_test import Site

# A process title would hide the options from doctor.
NO_TITLE = "set-proc-title no"
GOOD = [NO_TITLE, "appendonly yes", "tcp-keepalive 10", "maxclients 500", "redislock.max-waiters 400"]
CONFIRMED = [*GOOD, "appendonly no", "redislock.confirm-grants yes", "redislock.max-ttl-ms 3600000"]


def report(site: Site, arguments: str = "") -> list[Any]:
    done = site.shell(f"redis-lock --json doctor {arguments}; echo $?")
    *lines, status = done.stdout.splitlines()
    findings = [json.loads(line) for line in lines]
    assert int(status) == any(it["level"] == "FAIL" for it in findings), done.stderr
    return findings


def is_about_newer_server(finding: Any) -> bool:
    return (finding["level"], finding["check"]) == ("WARN", "version") and "not tested" in finding["text"]


def faults(site: Site, arguments: str = "") -> dict[str, Any]:
    """Returns all that is not PASS, by names such as `WARN timeout`. An untested, newer server is no fault."""
    findings = [it for it in report(site, arguments) if it["level"] != "PASS" and not is_about_newer_server(it)]
    return {f"{it['level']} {it['check']}": it for it in findings}


def mend(site: Site, fault: str, arguments: str = "") -> None:
    found = faults(site, arguments)
    assert list(found) == ["SKIP grant"] * (fault == "FAIL acl") + [fault]
    site.server.call(*found[fault]["fix"].split())
    site.server.call("CONFIG", "REWRITE")
    assert faults(site, arguments) == {}


def follow_advice(server: Server, fix: str) -> None:
    """Runs the two commands with which a fix ends."""
    [commands] = re.findall(r"run (CONFIG SET [\w. -]+), and then (CONFIG SET [\w. -]+)$", fix)
    for command in commands:
        server.call(*command.split())


def use_three(site: Site, *settings: str) -> list[Server]:
    return [site.use(*settings), site.add_replica(*settings), site.add_replica(*settings)]


def use_confirmed(site: Site) -> list[Server]:
    """Waits until doctor finds nothing. A new master reports `no replica` until the first offset arrives."""
    servers = use_three(site, *CONFIRMED)
    eventually("nothing is wrong", lambda: faults(site) == {})
    return servers
