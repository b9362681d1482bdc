"""The image's entrypoint starts each volume whose history is clear. Otherwise, it refuses and names both choices."""

import os
import random
import struct
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from image_volume import OFFICIAL, OURS, Volume
from previous_release import previous_file, previous_module
from servers import Server, eventually
from site_under_test import downloaded
from tiers import require

CHOICES = ["the AOF", "dump.rdb"]
MANIFEST = "appendonlydir/appendonly.aof.manifest"
PREVIOUS = "previous-entrypoint"
COPIES = [
    "cp -r . ../copy",
    "tar -c . | tar -x -C ../copy",
    "cp -r --no-preserve=mode . ../copy",
    "cp -a . ../copy; chmod -R g+rw ../copy",  # as fsGroup of Kubernetes does
    "cp -r . ../copy; [ ! -e dump.rdb ] || touch -d tomorrow ../copy/dump.rdb",
    "cp -r . ../copy; find ../copy -exec touch -d @0 {} +",
]
STEPS = int(os.environ.get("STEPS") or 15)
# Only Redis 8 notes the end of the AOF in the manifest.
on_redis_7_and_8 = pytest.mark.parametrize("volume", [7, 8], indirect=True)


@pytest.fixture
def volume(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Volume]:
    """IMAGE_SERVER can name the image's own server, which `make servers` cannot download."""
    newest = os.environ.get("IMAGE_SERVER") or downloaded("redis-8.8")
    volume = Volume(tmp_path, downloaded("redis-7.4") if getattr(request, "param", 8) == 7 else newest)
    yield volume
    volume.kill()


def install_previous_entrypoint(volume: Volume) -> None:
    volume.install(PREVIOUS, previous_file("packaging/entrypoint"))


def await_next_second() -> None:
    """A snapshot has its time in whole seconds."""
    now_s = int(time.time())
    eventually("the next second begins", lambda: time.time() > now_s + 1.02)


def test_the_aof_begins_with_the_snapshot_of_the_official_image(volume: Volume) -> None:
    volume.write("old", image=OFFICIAL)
    assert volume.start()
    assert volume.call("APPEND", "data", "er")
    volume.kill()
    assert volume.read() == "older"


def test_two_servers_can_begin_their_aofs_in_one_folder_at_once(volume: Volume) -> None:
    names = "--dbfilename", "other.rdb", "--appendfilename", "other.aof"
    volume.write("ours", image=OFFICIAL)
    volume.write("other", *names, image=OFFICIAL)
    # The other entrypoint runs in the middle of ours. An invalid option ends its server.
    other = f"{OURS} redis-server {' '.join(names)} --port invalid"
    volume.install("sync", f'#!/bin/sh\nrm "$0"\n! {other}\n')
    assert [volume.read(), volume.read(*names)] == ["ours", "other"]


def test_the_module_refuses_a_start_that_the_entrypoint_misreads(volume: Volume) -> None:
    volume.write("old", image=OFFICIAL)
    (volume.home / "own.conf").write_text(f"Include {volume.conf}\n")
    assert not volume.start(str(volume.home / "own.conf"))
    assert volume.read() == "old"


@pytest.mark.parametrize("fault", ["option", "snapshot", "copy"])
def test_a_failed_first_start_leaves_no_aof_that_wins(volume: Volume, fault: str) -> None:
    volume.write("old", image=OFFICIAL)
    if fault == "snapshot":
        volume.shell("cp dump.rdb ../good; truncate -s -12 dump.rdb")
        assert not volume.start()
        volume.shell("cp ../good dump.rdb")
    else:
        assert not volume.start("--maxmemory", "1 gb")
    if fault == "copy":
        volume.shell(f"rm {MANIFEST}; truncate -s 20 appendonlydir/*.rdb")
    volume.write("new", image=OFFICIAL)
    assert volume.read() == "new"


@pytest.mark.parametrize("end", ["stop", "kill"])
@pytest.mark.parametrize("choice", CHOICES)
@on_redis_7_and_8
def test_a_return_after_a_rollback_needs_a_choice(volume: Volume, end: str, choice: str) -> None:
    assert volume.start()
    volume.call("SET", "data", "the AOF")
    getattr(volume, end)()
    volume.write("dump.rdb", image=OFFICIAL)
    volume.expect_refusal()
    volume.copy("cp -r . ../copy")
    volume.shell(volume.expect_refusal()[choice])
    assert [volume.read(), volume.read()] == [choice] * 2
    assert all(any(it.encode() in file[0] for file in volume.files().values()) for it in CHOICES), "one is deleted"


def test_our_image_without_the_aof_is_a_rollback_too(volume: Volume) -> None:
    assert volume.start()
    volume.call("LOCK.ACQUIRE", "held", "alice", 600_000)
    volume.stop()
    volume.write("new", "--appendonly", "no")
    volume.shell(volume.expect_refusal()["dump.rdb"])
    assert volume.start()
    assert volume.call("GET", "data") == "new"
    assert volume.call("LOCK.ACQUIRE", "held", "bob", 1000) is None


def test_a_snapshot_that_is_moved_in_with_its_old_time_needs_a_choice(volume: Volume) -> None:
    volume.write("backup", image=OFFICIAL)
    volume.shell("mv dump.rdb ../backup.rdb")
    volume.write("later")
    volume.shell("mv ../backup.rdb dump.rdb")
    volume.expect_refusal()


def test_a_stop_after_the_aof_was_switched_off_needs_a_choice(volume: Volume) -> None:
    assert volume.start()
    volume.call("CONFIG", "SET", "appendonly", "no")
    volume.call("SET", "data", "new")
    await_next_second()
    volume.stop()
    volume.shell(volume.expect_refusal()["dump.rdb"])
    assert volume.read() == "new"


@pytest.mark.parametrize("is_used", [False, True])
def test_a_default_acl_of_the_volume_needs_no_choice(volume: Volume, is_used: bool) -> None:
    if is_used:
        assert volume.start()
        volume.kill()
    # The kernel's format of `u::rwx,g::rx,o::rx`: a version, and a tag, the rights and an ID for each entry.
    entries = [struct.pack("<HHi", tag, rights, -1) for tag, rights in ((0x01, 7), (0x04, 5), (0x20, 5))]
    try:
        os.setxattr(volume.folder, "system.posix_acl_default", struct.pack("<I", 2) + b"".join(entries))
    except OSError:
        require(False, "this file system has no ACLs")
    for count in "123":
        assert volume.start()
        volume.call("SET", "data", count)
        volume.call("SAVE")
        volume.kill()
    assert volume.read() == "3"


def test_a_readable_snapshot_of_another_server_needs_a_choice(volume: Volume) -> None:
    assert volume.start()
    volume.call("SET", "data", "old")
    volume.kill()
    volume.write("new", image=OFFICIAL)
    volume.shell("chmod 644 dump.rdb")
    volume.expect_refusal()


def test_a_rollback_that_has_left_no_data_needs_no_choice(volume: Volume) -> None:
    assert volume.start()
    volume.call("SET", "data", "kept")
    volume.kill()
    assert volume.start(image=OFFICIAL)
    volume.stop()
    assert volume.read() == "kept"


def test_a_rollback_that_ends_with_a_new_aof_needs_no_choice(volume: Volume) -> None:
    volume.write("old")
    assert volume.start(image=OFFICIAL)
    volume.call("SET", "data", "new")
    volume.call("CONFIG", "SET", "appendonly", "yes")
    volume.stop()
    assert volume.read() == "new"


def test_a_replica_needs_no_choice(volume: Volume) -> None:
    volume.write("old")
    volume.write("new", image=OFFICIAL)
    assert volume.start("--replicaof", "127.0.0.1", str(volume.port))


@pytest.mark.parametrize("choice", CHOICES)
@pytest.mark.parametrize("history", ["first", "rewritten", "restored"])
def test_an_aof_without_its_manifest_needs_a_choice(volume: Volume, history: str, choice: str) -> None:
    volume.write("base", image=OFFICIAL)
    if history == "restored":
        volume.shell(f"mkdir appendonlydir; mv dump.rdb appendonlydir/a.rdb; echo file a.rdb seq 1 type b >{MANIFEST}")
    assert volume.start()
    if history == "rewritten":
        volume.call("BGREWRITEAOF")
        volume.await_children()
    volume.call("APPEND", "data", " saved")
    volume.call("SAVE")
    volume.call("APPEND", "data", " later")
    volume.kill()
    (volume.folder / MANIFEST).unlink()
    volume.shell(volume.expect_refusal()[choice])
    expected = {"the AOF": "base saved later", "dump.rdb": "base saved"}[choice]
    assert volume.start()
    volume.call("BGREWRITEAOF")
    volume.stop()
    assert volume.read() == expected


def test_a_rewritten_aof_without_manifest_and_snapshot_does_not_start_empty(volume: Volume) -> None:
    assert volume.start()
    volume.call("SET", "data", "kept")
    volume.call("BGREWRITEAOF")
    volume.await_children()
    volume.kill()
    (volume.folder / MANIFEST).unlink()
    volume.shell(volume.expect_refusal()["the AOF"])
    assert volume.read() == "kept"


def test_a_crash_before_the_first_manifest_needs_no_choice(volume: Volume) -> None:
    assert volume.start()
    volume.kill()
    (volume.folder / MANIFEST).unlink()
    assert volume.start()


@pytest.mark.parametrize("end", ["stop", "kill"])
@pytest.mark.parametrize("had_rollback", [False, True])
def test_the_volumes_of_the_previous_release_start(volume: Volume, end: str, had_rollback: bool) -> None:
    install_previous_entrypoint(volume)
    with volume.using(downloaded("redis-8.8"), previous_module()):
        volume.write("old", image=PREVIOUS)
        if had_rollback:
            volume.write("ignored", image=OFFICIAL)
        assert volume.start(image=PREVIOUS)
        assert bool(list(volume.folder.glob("ignored-*.rdb"))) == had_rollback
        token = volume.call("LOCK.ACQUIRE", "held", "alice", 600_000)
        volume.call("SET", "data", "kept")
        await_next_second()
        volume.call("SAVE")
        getattr(volume, end)()
    # The second start finds the snapshot of the previous release beside a manifest of this one.
    for _ in range(2):
        assert volume.start(), volume.log()
        assert volume.call("GET", "data") == "kept"
        assert volume.call("LOCK.FENCE", "held", token) == 1
        volume.kill()


def test_a_rollback_after_a_stop_of_the_previous_release_needs_a_choice(volume: Volume) -> None:
    install_previous_entrypoint(volume)
    volume.write("old", image=PREVIOUS)
    await_next_second()
    volume.write("new", image=OFFICIAL)
    volume.expect_refusal()


@pytest.mark.parametrize("script", COPIES)
def test_a_copy_of_a_stopped_volume_starts(volume: Volume, script: str) -> None:
    volume.write("kept")
    volume.copy(script)
    assert volume.read() == "kept"


@on_redis_7_and_8
def test_the_first_start_marks_a_volume_of_the_previous_release(volume: Volume) -> None:
    install_previous_entrypoint(volume)
    volume.write("old", image=PREVIOUS)
    assert volume.start()
    volume.kill()
    volume.write("new", image=OFFICIAL)
    volume.expect_refusal()


def await_shutdown(volume: Volume, words: str) -> None:
    """A server that writes its first AOF refuses to stop."""
    eventually("it shuts down", lambda: words in volume.log() or "can't exit" in volume.log())


def copy_a_master(volume: Volume, count: int) -> None:
    """Makes the server a replica, which writes its master's snapshot to dump.rdb."""
    master = Server(volume.home / "master", program=str(volume.home / "redis-server"))
    try:
        master.call("SET", "count", count)
        volume.call("REPLICAOF", "127.0.0.1", master.port)
        eventually("it has the data", lambda: "Finished with success" in volume.log())
    finally:
        master.process.kill()
        master.process.wait()


@on_redis_7_and_8
def test_random_stops_and_crashes_are_never_refused(volume: Volume) -> None:
    seed = int(os.environ.get("SEED") or 1 + int(os.environ.get("SEED_OFFSET", 0)))
    print("SEED", seed)
    dice = random.Random(seed)
    count = 0
    for _ in range(STEPS):
        assert volume.start(), volume.log()
        assert int(volume.call("GET", "count") or 0) == count
        if dice.random() < 0.7:
            count = volume.call("INCR", "count")
        if dice.random() < 0.05:
            volume.call("LOCK.ACQUIRE", "held", "alice", 1000)
        if dice.random() < 0.05:
            await_next_second()
        match dice.choice(["", "SAVE", "BGSAVE", "BGREWRITEAOF", "switch", "sync"]):
            case "":
                pass
            case "switch":
                volume.call("CONFIG", "SET", "appendonly", "no")
                volume.call("CONFIG", "SET", "appendonly", "yes")
            case "sync":
                copy_a_master(volume, count)
            case command:
                volume.call(command)
        end = dice.choice(["stop", "kill", "idle", "shutdown"])
        assert volume.process
        if end == "stop":
            volume.stop()
        if end == "idle":
            volume.await_children()
        if end == "shutdown":
            volume.process.terminate()
            await_shutdown(volume, dice.choice(["Received SIGTERM", "Saving the final", "DB saved on disk"]))
        volume.kill()
        if dice.random() < 0.3:
            volume.copy(dice.choice(COPIES))
