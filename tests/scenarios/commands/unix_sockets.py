"""Clients that connect through a Unix socket."""

import stat

import redis

from support.harness import check, contains, equal, run, scenario
from support.server import Server, eventually, marline_binary


@scenario(only_marline=True, options=["--unix-socket", "marline.sock", "--unix-socket-perm", "700"], quick=True)
def clients_connect_through_a_unix_socket(server):
    """redis-cli, redis-py and marline cli; CLIENT LIST and MONITOR show the path as Redis does."""
    path = server.home / "marline.sock"
    equal(stat.S_IMODE(path.stat().st_mode), 0o700, "file mode")
    equal(run("redis-cli", "-s", path, "SET", "k", "1"), "OK\n")
    equal(run(marline_binary(), "cli", "-s", path, "incr", "k"), "2\n")
    with redis.Redis(unix_socket_path=str(path)) as client:
        equal(client.get("k"), b"2")
        value = b"x" * 10_000_000
        client.set("long", value)
        check(client.get("long") == value, "a long value was changed")
        info = client.client_info()
        equal([info["addr"], info["laddr"], info["flags"]], ["marline.sock:0"] * 2 + ["U"], "addresses")
        with client.monitor() as monitor:
            client.get("k")
            commands = (monitor.next_command() for _ in range(10))
            command = next(command for command in commands if command["command"] == "GET k")
            equal(command["client_type"], "unix", "client type")
        equal(client.client_kill_filter(addr="marline.sock:0", skipme=False), 2, "killed")


@scenario(only_marline=True, quick=True)
def a_unix_socket_is_removed_at_exit_and_replaced_after_a_crash(_server):
    """A socket in use stops the start of a second node, with the reason."""
    with Server(options=["--unix-socket", "marline.sock"]) as first:
        path = first.home / "marline.sock"
        message = run("sh", "-c", f"{marline_binary()} --port 0 --data none --unix-socket {path} 2>&1", fails=True)
        contains(message, f"cannot listen on {path}: another process listens there")
        first.kill()
        check(path.exists(), "the socket was removed by kill -9")
        first.start()
        eventually(path.exists, "no socket")
        equal(run("redis-cli", "-s", path, "PING"), "PONG\n")
        equal(first.terminate(), 0, "exit code")
        check(not path.exists(), "the socket was left behind")
        message = run("sh", "-c", f"{marline_binary()} cli -s {path} ping 2>&1", fails=True)
        contains(message, f"`marline --unix-socket {path}` starts one")
