"""`redis-lock doctor` tries each server's `masteruser` and `masterauth` on the servers that it may have to follow."""

from typing import Any

import pytest
from doctor_report import GOOD, faults, report, use_three
from servers import Server
from site_under_test import Site

USERS = ["user copier on >copier-secret +psync +replconf +ping", "user reader on >reader-secret ~* +@read +psync"]


@pytest.fixture
def servers(site: Site) -> list[Server]:
    """The master and two replicas, whose links are older than the password."""
    servers = use_three(site, *GOOD, *USERS)
    for server in servers:
        server.call("CONFIG", "SET", "masterauth", "new-secret")
        server.demand_password("new-secret")
    site.url = site.url.replace("//", "//:new-secret@")
    return servers


def name(server: Server) -> str:
    return f"127.0.0.1:{server.port}"


def alarms(site: Site) -> list[Any]:
    findings = report(site)
    assert "secret" not in str(findings)
    return [it for it in findings if it["check"] == "replication" and it["level"] != "PASS"]


def log_in_as(server: Server, user: str, password: str | bytes) -> None:
    server.call("CONFIG", "SET", "masteruser", user, "masterauth", password)


def test_a_login_that_is_refused(site: Site, servers: list[Server]) -> None:
    for server in servers[:2]:
        for login in ("", "old-secret"), ("unknown-secret", "new-secret"), ("reader", "reader-secret"):
            log_in_as(server, *login)
            assert [(it["level"], it["server"]) for it in alarms(site)] == [("FAIL", name(server))]
        log_in_as(server, "", "new-secret")
    assert alarms(site) == []


def test_logins_may_differ(site: Site, servers: list[Server]) -> None:
    for server in servers:
        server.call("ACL", "SETUSER", "copier", b">\xff secret")
    log_in_as(servers[0], "copier", "copier-secret")
    log_in_as(servers[1], "copier", b"\xff secret")
    assert alarms(site) == []


def test_only_a_server_that_can_become_the_master_must_accept_the_login(site: Site, servers: list[Server]) -> None:
    _, first, second = servers
    log_in_as(first, "copier", "copier-secret")
    second.call("ACL", "DELUSER", "copier")
    [alarm] = alarms(site)
    assert alarm["server"] == name(first)
    assert alarm["text"].startswith(name(second))
    second.call("CONFIG", "SET", "replica-priority", 0)
    assert alarms(site) == []


def test_a_master_without_a_login(site: Site, servers: list[Server]) -> None:
    """Some masters never become a replica, so this is only a warning. A replica needs its login in any case."""
    for server in servers[:2]:
        log_in_as(server, "", "")
    assert [(it["level"], it["server"]) for it in alarms(site)] == [
        ("WARN", name(servers[0])),
        ("FAIL", name(servers[1])),
    ]


def test_another_difference_does_not_hide_the_login(site: Site, servers: list[Server]) -> None:
    servers[1].call("CONFIG", "SET", "masterauth", "old-secret", "min-replicas-max-lag", 7)
    [alarm] = alarms(site)
    assert "masterauth" in alarm["text"]
    assert "min-replicas-max-lag" in alarm["text"]


def test_a_user_that_is_not_saved(site: Site) -> None:
    site.use(*GOOD).call("CONFIG", "SET", "masteruser", "copier")
    assert faults(site)["WARN saved"]["fix"].endswith(": masteruser USER")
