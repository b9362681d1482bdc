"""What only the example for Ruby promises: it renews the lease, and tells the work of a loss."""

import re
import time

import pytest
from processes import Process
from scene import SHORT_S, Holder, Settings, ask, count_extensions, holders, ruby
from servers import ROOT, eventually
from site_under_test import Site

pytestmark = pytest.mark.parametrize("holder", holders("ruby"), ids=str)
# A third of this lease is a renewal's timeout, and two thirds are left for an outage.
TTL_S = 3 * SHORT_S


def client_class(holder: Holder) -> str:
    return "Redis" if holder.client == "redis-rb" else "RedisClient"


def with_locks(holder: Holder, port: int, code: str) -> list[str]:
    """Runs code that has `locks`, and returns the words that it prints."""
    prelude = f"""
        require "{holder.client.removesuffix("-rb")}"
        require "{ROOT}/examples/ruby/redis_lock"
        locks = RedisLock::Locks.new({client_class(holder)}, host: "127.0.0.1", port: {port}, timeout: 600)"""
    return ruby(holder.suite, prelude + code).split()


def wait_for_loss(worker: Process) -> None:
    eventually("the work learns of the loss", lambda: ask(worker, "check", "") == "lost")


def test_the_lock_outlasts_its_lease_through_a_restart_and_errors(site: Site, holder: Holder) -> None:
    server = site.use("appendonly yes", "appendfsync always")
    alice = holder.start(site, server.port, Settings(ttl=TTL_S))
    ask(alice, "lock k", "held")
    granted_at = time.monotonic()
    server.kill()
    assert server.start("--min-replicas-to-write", "1")
    eventually("a renewal fails", lambda: "errorstat_NOREPLICAS" in server.call("INFO", "errorstats"))
    server.call("CONFIG", "SET", "min-replicas-to-write", 0)
    eventually("it renews twice", lambda: count_extensions(server) >= 2 and time.monotonic() > granted_at + TTL_S)
    ask(alice, "check", "ok")
    ask(alice, "done", "ok")
    assert not server.call("EXISTS", "k")
    eventually("its connections close", lambda: len(server.client.client_list()) == 1)


@pytest.mark.parametrize("breaker", ["DEL k", "SET k data"])
def test_a_renewal_finds_a_broken_lock(site: Site, holder: Holder, breaker: str) -> None:
    alice = holder.start(site, site.server.port, Settings(ttl=TTL_S))
    ask(alice, "lock k", "held")
    site.server.call(*breaker.split())
    before = count_extensions(site.server)
    wait_for_loss(alice)
    assert count_extensions(site.server) - before <= 1, "the next renewal has found it, and not the end of the lease"
    ask(alice, "done", "lost")


def test_the_clock_ends_a_lease_on_a_silent_server(site: Site, holder: Holder) -> None:
    proxy = site.add_proxy()
    alice = holder.start(site, proxy.port, Settings(ttl=SHORT_S, timeout=SHORT_S))
    ask(alice, "lock k", "held")
    proxy.silent_after = rb"LOCK"
    assert site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000, "BLOCK", 20_000)
    ask(alice, "check", "lost")
    ask(alice, "guard SET data alice", "lost")


def test_a_write_works_after_the_server_has_closed_the_idle_connection(site: Site, holder: Holder) -> None:
    site.server.call("CONFIG", "SET", "timeout", SHORT_S)
    alice = holder.start(site, site.server.port, Settings())
    ask(alice, "lock k", "held")
    eventually("it is closed", lambda: len(site.server.client.client_list()) == 1)
    ask(alice, "guard SET data 7", "ok")


def test_a_wait_can_be_longer_than_the_timeout(site: Site, holder: Holder) -> None:
    alice = holder.start(site, site.server.port, Settings(wait=SHORT_S + 1, timeout=SHORT_S))
    site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000)
    ask(alice, "lock k", "taken")


def test_a_write_can_wait_longer_than_the_timeout(site: Site, holder: Holder) -> None:
    """The server withholds its reply while it waits for a replica."""
    proxy = site.add_proxy()
    proxy.slow_after, proxy.delay_s = rb"LOCK\.COMMIT", SHORT_S + 1
    alice = holder.start(site, proxy.port, Settings(timeout=SHORT_S))
    ask(alice, "lock k", "held")
    assert ask(alice, 'commit [["INCR","n"]]', "ok") == "[1]"


def test_an_interrupted_command_leaves_no_lock(site: Site, holder: Holder) -> None:
    proxy = site.add_proxy()
    proxy.silent_after = rb"LOCK\.GUARD"
    site.server.call("LOCK.ACQUIRE", "taken", "bob", 600_000)
    code = """
        require "timeout"
        p((Timeout.timeout(0.5) { locks.hold("taken", wait: 600) {} } rescue $!.class))
        p((locks.hold("k") { |hold| Timeout.timeout(0.5) { hold.guard("GET", "data") } } rescue $!.class))"""
    assert with_locks(holder, proxy.port, code) == ["Timeout::Error"] * 2
    assert site.server.call("KEYS", "*") == ["taken"]
    assert site.server.waiters("taken") == 0


def test_only_an_exception_or_a_kill_skips_the_last_check(site: Site, holder: Holder) -> None:
    code = f"""
        define_method(:lose) {{ {client_class(holder)}.new(port: {site.server.port}, timeout: 600).call("DEL", "k") }}
        ways = [
          ->(step) {{ locks.hold("k") {{ step.call; return 7 }} }},
          ->(step) {{ locks.hold("k") {{ step.call; break 7 }} }},
          ->(step) {{ locks.hold("k") {{ step.call; next 7 }} }},
          ->(step) {{ catch(:out) {{ locks.hold("k") {{ step.call; throw :out, 7 }} }} }},
          ->(step) {{ raise "earlier" rescue locks.hold("k") {{ step.call; return 7 }} }}
        ]
        ways.each {{ |way| p way.call(-> {{}}), (way.call(method(:lose)) rescue $!.class) }}
        p((locks.hold("k") {{ lose; raise IndexError }} rescue $!.class))
        p Thread.new {{ locks.hold("k") {{ lose; Thread.current.kill }} rescue "survived" }}.value
        Thread.new do
          Thread.current.kill
        ensure
          p((locks.hold("k") {{ lose }} rescue $!.class))
        end.join"""
    lost = "RedisLock::Lost"
    assert with_locks(holder, site.server.port, code) == ["7", lost] * 5 + ["IndexError", "nil", lost]


def test_an_invalid_address_shows_no_password(holder: Holder) -> None:
    code = f"""
        %w[redis://:secret^@127.0.0.1 http://:secret@127.0.0.1].each do |url|
          RedisLock::Locks.new({client_class(holder)}, url: url).hold("k") {{}}
        rescue StandardError => e
          p e.class, [e.message, e.cause].join.include?("secret")
        end"""
    assert with_locks(holder, 0, code) == ["ArgumentError", "false"] * 2


def test_a_forked_process_that_exits_releases_nothing(site: Site, holder: Holder) -> None:
    code = """
        locks.hold("k") do |hold|
          Process.wait(fork || exit)
          puts hold.guard("SET", "data", 7)
        end"""
    assert with_locks(holder, site.server.port, code) == ["OK"]
    assert not site.server.call("EXISTS", "k")


def test_threads_of_the_work_get_their_own_replies(site: Site, holder: Holder) -> None:
    site.server.call("MSET", "a", "a", "b", "b", "c", "c")
    proxy = site.add_proxy()
    proxy.round_trip_s = 0.002  # The commands of the threads overlap.
    code = """
        locks.hold("k") do |hold|
          threads = %w[a b c].map { |key| Thread.new { 50.times.count { hold.guard("GET", key) == key } } }
          puts threads.map(&:value)
        end"""
    assert with_locks(holder, proxy.port, code) == ["50"] * 3


def test_a_client_object_or_a_pool_gets_the_right_call(site: Site, holder: Holder) -> None:
    client = client_class(holder)
    code = f"""
        client = {client}.new(port: {site.server.port}, password: "secret")
        has_pools = Gem::Specification.find_all_by_name("connection_pool").any?
        require "connection_pool" if has_pools
        [client, *([ConnectionPool.new {{ client }}] if has_pools)].each do |object|
          RedisLock::Locks.new(object).hold("k") {{ puts "held" }}
        rescue ArgumentError => e
          puts e.message, "|"
        end"""
    *messages, _ = " ".join(with_locks(holder, site.server.port, code)).split("|")
    kinds = [client] if holder.suite == "bookworm" else [client, "ConnectionPool"]
    assert [re.findall(r"takes no (\w+) object", message) for message in messages] == [[kind] for kind in kinds]
    assert "secret" not in messages[0]
    call = re.findall(r"RedisLock::Locks.new\(.*\)", messages[0])[0].replace("6379", str(site.server.port))
    assert with_locks(holder, 0, f'\nrequire "redis"; {call}.hold("k") {{ puts "held" }}') == ["held"]


def test_a_proxy_of_the_class_works(site: Site, holder: Holder) -> None:
    code = f"""
        proxy = Class.new {{ def method_missing(name, **settings) = {client_class(holder)}.send(name, **settings) }}.new
        RedisLock::Locks.new(proxy, port: {site.server.port}).hold("k") {{ puts "held" }}"""
    assert with_locks(holder, site.server.port, code) == ["held"]
