"""`marline feed --file` with logs as logrotate and Kubernetes leave them."""

import gzip
import os
import shutil
import signal
import time

from support.harness import contains, equal, scenario
from support.live_data import Tool, lines
from support.server import eventually, patience


def numbered(first, last):
    return b"".join(b"line %d\n" % number for number in range(first, last))


def append(path, text):
    # The times of files have a resolution of some milliseconds.
    time.sleep(0.02)
    with open(path, "ab") as file:
        file.write(text)


def copy_and_truncate(path):
    time.sleep(0.02)
    copy = path.with_name(path.name + ".1")
    if copy.exists():
        copy.rename(copy.with_suffix(".2"))
    shutil.copyfile(path, copy)
    os.truncate(path, 0)


def feed(server, path, expected, key="log", options=()):
    """Runs feed until the stream has as many lines as this text, and compares them. Returns its messages."""
    # One path in 16,384 is in the slot of its stream without braces.
    positions = (f"marline:feed:{{{key}}}:*", f"marline:feed:{key}:*")
    with Tool(server, "feed", key, "--file", path, *options) as tool:
        eventually(lambda: any(server.call("KEYS", it) for it in positions), "no position is stored")
        eventually(lambda: server.call("XLEN", key) >= expected.count(b"\n"), "lines are missing", 20)
        tool.stop()
    equal(lines(server, key), expected.splitlines())
    return tool.messages


def refusal(server, path, key="log"):
    """Runs feed, which must exit with 1 and store nothing. Returns its messages."""
    before = lines(server, key)
    with Tool(server, "feed", key, "--file", path) as tool:
        equal(tool.process.wait(patience(20)), 1, "exit code")
    equal(lines(server, key), before)
    return tool.messages


@scenario(only_marline=True, counts_writes=True)
def the_hole_of_a_program_that_does_not_append_is_skipped(server):
    """The program has a buffer, so that rotations cut its lines."""
    path, text = server.home / "app.log", numbered(0, 300)
    with open(path, "wb", buffering=0) as program:
        program.write(text[:700])
        feed(server, path, text[: text.rindex(b"\n", 0, 700) + 1])
        for part in (text[700:1400], text[1400:]):
            copy_and_truncate(path)
            program.write(part)
        feed(server, path, text)
        copy_and_truncate(path)
        program.seek(40 << 20)
        program.write(b"after a hole that is longer than any line\n")
        feed(server, path, text + b"after a hole that is longer than any line\n")


@scenario(only_marline=True, quick=True)
def a_file_that_begins_with_a_hole_is_fed_from_its_first_line(server):
    (server.home / "app.log").write_bytes(bytes(100_000) + b"first\n")
    feed(server, server.home / "app.log", b"first\n")


@scenario(only_marline=True, counts_writes=True)
def a_copy_shows_the_truncation_of_a_log_with_equal_lines(server):
    path = server.home / "app.log"
    append(path, b"ok\n" * 50)
    feed(server, path, b"ok\n" * 50)
    append(path, b"ok\n")
    copy_and_truncate(path)
    append(path, b"ok\n" * 100)
    feed(server, path, b"ok\n" * 151)
    append(path, b"last\n")
    feed(server, path, b"ok\n" * 151 + b"last\n")


@scenario(only_marline=True, counts_writes=True)
def a_copy_may_keep_the_time_of_the_log(server):
    path = server.home / "app.log"
    append(path, b"ok\n" * 5)
    feed(server, path, b"ok\n" * 5)
    shutil.copy2(path, server.home / "app.log.1")
    os.truncate(path, 0)
    append(path, b"ok\n" * 7)
    feed(server, path, b"ok\n" * 12)


@scenario(only_marline=True, counts_writes=True)
def the_log_of_another_process_with_the_same_beginning_is_no_copy(server):
    path = server.home / "app.log"
    append(path, b"starting\n")
    feed(server, path, b"starting\n")
    append(server.home / "app.1.log", b"starting\nother\n")
    append(path, b"own\n")
    feed(server, path, b"starting\nown\n")


@scenario(only_marline=True, quick=True)
def equal_lines_without_a_copy_cause_a_warning(server):
    path = server.home / "app.log"
    append(path, b"ok\n" * 50)
    feed(server, path, b"ok\n" * 50)
    os.truncate(path, 0)
    append(path, b"ok\n" * 100)
    contains(feed(server, path, b"ok\n" * 100), "a truncation may be missed")


@scenario(only_marline=True, quick=True)
def a_copy_without_a_truncation_repeats_no_line(server):
    path = server.home / "app.log"
    append(path, numbered(0, 50))
    feed(server, path, numbered(0, 50))
    append(path, numbered(50, 60))
    shutil.copyfile(path, server.home / "app.log.1")
    append(path, numbered(60, 70))
    contains(feed(server, path, numbered(0, 70)), "is a copy of the beginning")


@scenario(only_marline=True, counts_writes=True)
def a_log_behind_a_link_is_followed_through_rotations_beside_its_target(server):
    link, path = server.home / "container.log", server.home / "pod/0.log"
    path.parent.mkdir()
    link.symlink_to(path)
    append(path, numbered(0, 10))
    feed(server, link, numbered(0, 10))
    append(path, numbered(10, 20))
    append(path.with_name("0.log.20261224-120000.gz"), gzip.compress(path.read_bytes()))
    path.unlink()
    append(path.with_name("0.log.20261224-130000"), numbered(20, 30))
    append(path, numbered(30, 40))
    feed(server, link, numbered(0, 40))
    append(path, numbered(40, 50))
    path.rename(path.with_name("previous"))
    append(path, numbered(50, 60))
    feed(server, link, numbered(0, 60))


@scenario(only_marline=True, counts_writes=True)
def a_log_may_be_empty_or_absent_at_the_first_run(server):
    (server.home / "empty").touch()
    for name in ("empty", "absent"):
        path = server.home / name
        feed(server, path, b"", name)
        append(path, numbered(0, 5))
        path.rename(f"{path}.1")
        append(path, numbered(5, 10))
        feed(server, path, numbered(0, 10), name)


@scenario(only_marline=True, counts_writes=True)
def rotated_files_are_recognized_by_the_name_of_the_first(server):
    for key, (older, newer, stranger) in enumerate(
        (("w1.log.2.old", "w1.log.1.old", "w2.log.1.old"), ("20261228-w1.log", "20261229-w1.log", "20261229-w2.log"))
    ):
        path = server.home / str(key) / "w1.log"
        path.parent.mkdir()
        append(path, numbered(0, 5))
        feed(server, path, numbered(0, 5), key)
        path.rename(path.with_name(older))
        append(path.with_name(stranger), b"of another process\n")
        append(path.with_name(newer), numbered(5, 10))
        append(path, numbered(10, 15))
        feed(server, path, numbered(0, 15), key)
    path.rename(path.with_name("w1.log.bak"))
    append(path, numbered(15, 20))
    contains(feed(server, path, numbered(0, 20), key), "its name has no number")


@scenario(only_marline=True, counts_writes=True)
def the_logs_of_a_container_that_restarts_twice_are_all_read(server):
    link, pod = server.home / "container.log", server.home / "pod"
    pod.mkdir()
    append(pod / "0.log", numbered(0, 5))
    link.symlink_to(pod / "0.log")
    feed(server, link, numbered(0, 5))
    for run in range(3):
        append(pod / f"{run}.log", numbered(5 + 5 * run, 10 + 5 * run))
    link.unlink()
    link.symlink_to(pod / "2.log")
    feed(server, link, numbered(0, 20))


@scenario(only_marline=True, counts_writes=True)
def a_running_feed_follows_rotations_into_another_directory(server):
    path, old = server.home / "app.log", server.home / "old"
    old.mkdir()
    append(path, numbered(0, 5))
    with Tool(server, "feed", "log", "--file", path) as tool:
        eventually(lambda: server.call("XLEN", "log") == 5, "lines are missing")
        tool.process.send_signal(signal.SIGSTOP)
        path.rename(old / "app.log.2")
        append(old / "app.log.1", numbered(5, 10))
        append(path, numbered(10, 15))
        tool.process.send_signal(signal.SIGCONT)
        eventually(lambda: server.call("XLEN", "log") >= 15, "lines are missing", 20)
        shutil.copyfile(path, old / "edited")
        (old / "edited").rename(path)
        eventually(lambda: "they are stored twice" in tool.messages, "a copy in the place of the log causes no warning")
        tool.stop()
    equal(lines(server, "log")[:15], numbered(0, 15).splitlines())


@scenario(only_marline=True, quick=True)
def a_pipe_or_a_directory_is_refused_as_a_file(server):
    os.mkfifo(server.home / "pipe")
    for path in (server.home / "pipe", server.home):
        with Tool(server, "feed", "log", "--file", path) as tool:
            equal(tool.process.wait(patience(10)), 1, "exit code")
            contains(tool.messages, "not a regular file")


@scenario(only_marline=True)
def a_touched_file_stops_the_feed_until_the_order_is_restored_or_the_loss_is_allowed(server):
    for key in ("restored", "allowed"):
        path = server.home / f"{key}.log"
        unread = path.with_name(f"{key}.log.1")
        append(path, numbered(0, 10))
        feed(server, path, numbered(0, 10), key)
        oldest = path.rename(path.with_name(f"{key}.log.2"))
        append(unread, numbered(10, 20))
        append(path, numbered(20, 30))
        oldest.touch()
        message = f"{unread} has changed, but is not read"
        contains(refusal(server, path, key), message)
        if key == "restored":
            later = oldest.stat().st_mtime_ns + 1_000_000
            os.utime(unread, ns=(later, later))
            feed(server, path, numbered(0, 30), key)
        else:
            contains(feed(server, path, numbered(0, 10) + numbered(20, 30), key, ["--allow-loss"]), message)


@scenario(only_marline=True, counts_writes=True)
def a_rotated_file_that_is_gone_stops_the_feed_until_it_is_back(server):
    path, old = server.home / "app.log", server.home / "old"
    old.mkdir()
    append(path, numbered(0, 10))
    feed(server, path, numbered(0, 10))
    append(path, numbered(10, 20))
    moved = path.rename(old / "app.log.1")
    append(path, numbered(20, 30))
    contains(refusal(server, path), "there is no file any more that continues")
    moved.rename(server.home / "app.log.1")
    feed(server, path, numbered(0, 30))


@scenario(only_marline=True, counts_writes=True)
def a_feed_that_has_read_the_log_after_its_copy_continues_in_that_copy(server):
    path, copy = server.home / "app.log", server.home / "app.log.1"
    append(path, numbered(0, 10))
    feed(server, path, numbered(0, 10))
    copy.write_bytes(numbered(0, 20))
    copied_ns = path.stat().st_mtime_ns - 1_000_000_000
    os.utime(copy, ns=(copied_ns, copied_ns))
    path.write_bytes(numbered(20, 30))
    feed(server, path, numbered(0, 30))


@scenario(only_marline=True, counts_writes=True, alone=True)
def a_running_feed_that_has_read_all_lines_continues_after_a_truncation(server):
    path = server.home / "app.log"
    append(path, numbered(0, 10))
    with Tool(server, "feed", "log", "--file", path) as tool:
        eventually(lambda: server.call("XLEN", "log") == 10, "lines are missing")
        path.write_bytes(numbered(10, 15))
        eventually(lambda: server.call("XLEN", "log") >= 15, "the feed does not continue", 20)
        tool.stop()
    equal(lines(server, "log"), numbered(0, 15).splitlines())


@scenario(only_marline=True, counts_writes=True, seconds=60)
def a_damaged_compressed_log_stops_the_feed_until_it_is_replaced_or_moved(server):
    for key in ("replaced", "moved"):
        path = server.home / f"{key}.log"
        rotated = path.with_name(f"{key}.log.1.gz")
        append(path, numbered(0, 10))
        feed(server, path, numbered(0, 10), key)
        # The first member of the file is whole, and the second lacks all but its header.
        first, second = gzip.compress(numbered(0, 20)), gzip.compress(numbered(20, 30))
        append(rotated, first + second[:10])
        path.unlink()
        append(path, numbered(30, 40))
        for _ in range(2):
            with Tool(server, "feed", key, "--file", path) as tool:
                equal(tool.process.wait(patience(20)), 1, "exit code")
                contains(tool.messages, f"{rotated}: damaged gzip file")
            equal(lines(server, key), numbered(0, 20).splitlines())
        if key == "replaced":
            written = rotated.stat().st_mtime_ns
            rotated.write_bytes(first + second)
            os.utime(rotated, ns=(written, written))
            feed(server, path, numbered(0, 40), key)
        else:
            rotated.unlink()
            contains(refusal(server, path, key), "--allow-loss")
            feed(server, path, numbered(0, 20) + numbered(30, 40), key, ["--allow-loss"])
