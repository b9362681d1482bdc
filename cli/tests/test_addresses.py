"""All kinds of servers, with passwords and TLS."""

import pytest
from servers import free_port
from site_under_test import Site, url


def held_inside(site: Site, key: str = "k", options: str = "") -> list[str]:
    """Returns the servers that list the lock while a job holds it."""
    return [it["server"] for it in site.json(f"{options} run {key} -- redis-lock --json {options} list {key}")]


def test_a_cluster(site: Site) -> None:
    nodes = site.use_cluster()
    for address in site.url, url(nodes[0]):
        site.url = address
        for key, node in zip("ba", nodes, strict=True):
            assert held_inside(site, key) == [f"127.0.0.1:{node.port}"]
            assert len(site.json(f"info {key}")) == 1
            site.shell(f"redis-lock run {key} -- redis-lock release {key} --all", 76)
    assert len({it["server"] for it in site.json("doctor")}) == 2


def test_sentinels_of_which_one_is_dead(site: Site) -> None:
    sentinel, dead = site.use_sentinel(replicas=0), site.add()
    dead.kill()
    site.url = url(dead, sentinel, scheme="redis+sentinel") + "/main/3"
    assert [it["db"] for it in site.json("run k -- redis-lock --json list")] == [3]
    for command in "list", "run k -- true":
        assert "redis+sentinel://" in site.shell(f"redis-lock -u {url(sentinel)} {command}", 64).stderr


def test_a_majority(site: Site) -> None:
    servers = [site.server, site.add(), site.add()]
    site.url = url(*servers, scheme="redis+majority")
    servers[0].kill()
    assert len(held_inside(site)) == 2
    site.shell("redis-lock run --at-least 5m k -- true")
    site.shell("redis-lock run -n k -- true", 75)
    servers[1].kill()
    site.shell("redis-lock run -n other -- true", 69)
    assert not servers[2].call("EXISTS", "other")


def test_passwords_never_come_from_arguments(site: Site) -> None:
    site.server.call("CONFIG", "SET", "requirepass", "s3,cr@t")
    site.shell("redis-lock run k -- true", 69)
    (site.folder / "password").write_bytes(b"\xef\xbb\xbfs3,cr@t\r\n")
    assert held_inside(site, options="--password-file password")
    site.url = site.url.replace("//", "//:s3,cr%40t@")
    assert held_inside(site)
    assert "s3" not in site.shell(f"redis-lock -u {site.url} list", 64).stderr


def test_tls_with_client_certificates_and_sentinel(site: Site) -> None:
    site.shell(
        "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -days 1 -subj /CN=test -keyout key"
        " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE -out cert; echo s >secret"
    )
    files = [f"tls-{name}-file {site.folder / name.removeprefix('ca-')}" for name in ("cert", "key", "ca-cert")]
    port, watching = free_port(), free_port()
    site.add(f"tls-port {port}", *files)
    monitor = [f"sentinel monitor main 127.0.0.1 {port} 1", "tls-replication yes", "requirepass s"]
    site.add(f"tls-port {watching}", *files, *monitor, sentinel=True)
    for address in f"rediss://127.0.0.1:{port}", f"rediss+sentinel://127.0.0.1:{watching}/main":
        site.url = address
        assert held_inside(site, options="--cacert cert --cert cert --cert-key key --sentinel-password-file secret")
        site.shell("redis-lock run k -- true", 69)


def test_a_unix_socket(site: Site) -> None:
    site.url = f"unix://{site.add('unixsocket s').folder}/s"
    assert held_inside(site)


@pytest.mark.parametrize(
    "address",
    ["{}", "http://{}", "redis://{}/x", "redis://{0},{0}", "redis+majority://{0},{0}", "redis+sentinel://{}"],
)
def test_a_bad_address_is_a_usage_error(site: Site, address: str) -> None:
    site.url = address.format(f"127.0.0.1:{site.server.port}")
    assert "the address is invalid" in site.shell("redis-lock list", 64).stderr
