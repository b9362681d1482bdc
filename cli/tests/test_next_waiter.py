"""A hand-over to `redis-lock run` takes two trips: the release, and the reply to a blocked request."""

from proxy import Proxy
from servers import eventually
from site_under_test import Site


def test_the_grant_is_the_reply_to_a_blocked_request(site: Site) -> None:
    """The program is first as soon as it joins the queue, and its further connections are slow to open."""
    requests: list[list[bytes]] = []

    def lengthen_block(words: list[bytes]) -> list[bytes]:
        if words[0] == b"LOCK.ACQUIRE":
            requests.append(words)
        if b"BLOCK" in words:
            words[words.index(b"BLOCK") + 1] = b"60000"
        return words

    def is_blocked_or_beyond() -> bool:
        return bool(site.server.client.info()["blocked_clients"]) or any(b"BLOCK" in words for words in requests[:-1])

    def is_granted_in_a_block() -> bool:
        requests.clear()
        site.server.call("LOCK.ACQUIRE", "k", "other", 600_000)
        job = site.start("redis-lock", "run", "k", "--", "echo", "ran")
        eventually("the program blocks", is_blocked_or_beyond)
        site.server.call("LOCK.RELEASE", "k", "other")
        job.read("ran")
        assert job.wait() == 0
        assert sum(b"BLOCK" in words for words in requests) == 1
        return b"BLOCK" in requests[-1]

    proxy = Proxy(site.server.port, lengthen_block)
    proxy.opening_s = 0.2
    site.url = f"redis://127.0.0.1:{proxy.port}"
    try:
        # The program gives a block up after 1.5 s, so on a busy machine the release can be too late.
        eventually("the grant is a reply", is_granted_in_a_block)
    finally:
        proxy.kill()
