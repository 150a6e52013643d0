"""A client cannot tell the balancer from a node: scripts, blocked clients that leave, logins, limits and lost links."""

import hashlib
import os
import signal
import socket
import time

import pytest

from support.balancer import Balancer, balanced_cluster
from support.cluster import Cluster
from support.deployment import Deployment, Error, expect, has_reply, info, pipeline, transaction
from support.harness import PROGRAMS, check, check_time, equal, scenario
from support.named_hosts import current_hosts
from support.programs import worker
from support.resp import encode
from support.server import Server, eventually, patience

COUNT = "return redis.call('INCR', KEYS[1])"


def sha(text):
    return hashlib.sha1(text.encode()).hexdigest()


def restart_all(cluster):
    for node in cluster.nodes:
        node.terminate()
        node.start()
        cluster.wait_until_ready()


@scenario(only_marline=True, seconds=240)
def a_script_stays_available_after_a_failover_and_a_rolling_restart(_server):
    """Also for a user who may only call scripts, and on a connection to a node."""
    loaded = f"{COUNT} -- loaded"
    with balanced_cluster() as (cluster, balancer):
        client, caller = balancer.connect(), balancer.connect()
        expect(client, (("EVAL", COUNT, 1, "a"), 1), (("SCRIPT", "LOAD", loaded), sha(loaded).encode()))
        expect(client, ("ACL SETUSER caller on nopass ~* +evalsha +incr", "OK"))
        expect(caller, ("AUTH caller any", "OK"))
        leader = cluster.busiest_leader()
        leader.kill()
        equal(transaction(client, f"EVALSHA {sha(COUNT)} 1 a", "INCR b"), [2, 1])
        leader.start()
        cluster.wait_until_ready()
        restart_all(cluster)
        expect(client, (f"SCRIPT EXISTS {sha('other')} {sha(COUNT)}", [0, 1]), (f"EVALSHA {sha(COUNT)} 1 a", 3))
        expect(caller, (f"EVALSHA {sha(loaded)} 1 a", 4))
        expect(caller, (("REPL", "SCRIPT", "EVAL", "return 7", "EVALSHA", sha("return 7"), 0), Error("NOSCRIPT")))
        eventually(lambda: all(it.call("SCRIPT", "EXISTS", sha(loaded)) == [1] for it in cluster.nodes), "no script")
        equal(pipeline(client, "SCRIPT FLUSH", f"EVALSHA {sha(COUNT)} 1 a"), ["OK", Error("NOSCRIPT")])


@scenario(only_marline=True)
def a_script_outlasts_the_restart_of_a_standalone_node(_server):
    with Server(data="data") as node, Balancer([node]) as balancer:
        client = balancer.connect()
        expect(client, (("EVAL", COUNT, 1, "a"), 1))
        node.kill()
        node.start()
        equal(transaction(client, f"EVALSHA {sha(COUNT)} 1 a"), [2])


def lose_no_job(nodes, balancer, pusher, is_stopped):
    """Twenty workers leave, half of them with a reset. `is_stopped`: the balancer learns that after the jobs."""
    workers = [balancer.connect() for _ in range(20)]
    for number, client in enumerate(workers):
        forms = ("BZPOPMIN {} 0", "BZMPOP 0 1 {} MAX") if number < 4 else ("BRPOP {} 0", "BLMPOP 0 1 {} LEFT")
        client.send(encode(forms[number // 2 % 2].format(f"q{number}").split()))
    eventually(lambda: sum(int(info(it)["blocked_clients"]) for it in nodes) == 20, "the workers do not wait")
    # The balancer has then read that they wait.
    time.sleep(0.2)
    expect(balancer.connect(), ("PING", "PONG"))
    if is_stopped:
        balancer.process.send_signal(signal.SIGSTOP)
        os.waitpid(balancer.process.pid, os.WUNTRACED)
    for number, client in enumerate(workers):
        client.reset() if number % 2 else client.close()
    pipeline(pusher, *(f"ZADD q{it} 1 job" if it < 4 else f"RPUSH q{it} job" for it in range(20)))
    balancer.process.send_signal(signal.SIGCONT)
    lengths = [f"ZCARD q{it}" if it < 4 else f"LLEN q{it}" for it in range(20)]
    eventually(
        lambda: "marline_balancer_clients 1\n" in balancer.get("/metrics")[1] or not is_stopped, "clients remain"
    )
    eventually(lambda: pipeline(pusher, *lengths) == [1] * 20, "jobs are lost or repeated")
    expect(pusher, ("FLUSHALL", "OK"))


@scenario(only_marline=True, counts_writes=True)
def no_job_is_lost_to_a_worker_that_has_left_the_balancer(_server):
    for shards in (1, 4):
        with balanced_cluster(shards=shards) as (cluster, balancer):
            with balancer.connect() as pusher:
                for _ in range(3):
                    lose_no_job(cluster.nodes, balancer, pusher, is_stopped=False)
            lose_no_job(cluster.nodes, balancer, cluster.nodes[0].connect(), is_stopped=True)


@scenario(only_marline=True, quick=True, counts_writes=True)
def an_element_is_put_back_once_and_only_for_its_user(deployment):
    client, other = deployment.connect(), deployment.connect()
    eventually(lambda: client.call("REPL", "ACK", 1, "") == 1, "the nodes have no sessions")
    expect(client, ("ACL SETUSER worker on nopass ~* +blpop", "OK"), ("RPUSH q a b", 2), ("AUTH worker any", "OK"))
    expect(client, ("REPL ONCE 1 5:1 BLPOP q 0", [b"q", b"a"]))
    other.call("REPL", "ONCE", 3, "5:1", "BLPOP", "q", 0)
    expect(other, ("LRANGE q 0 -1", [b"b"]))
    pipeline(client, *["REPL ONCE 3 5:1 BLPOP q 0"] * 2)
    expect(client, ("REPL ONCE 3 5:2 BLPOP q 0", None), ("REPL ONCE 1 5:2 BLPOP q 0", None))
    expect(other, ("LRANGE q 0 -1", [b"a", b"b"]))
    # Neither the reply of another command nor that for another key is put back.
    pipeline(other, "RPUSH pair q forged", "REPL ONCE 1 5:3 LRANGE pair 0 1", "REPL ONCE 3 5:3 BLPOP q 0")
    pipeline(other, "REPL ONCE 1 5:4 BLPOP q 0", "REPL ONCE 3 5:4 BLPOP pair 0")
    expect(other, ("LRANGE q 0 -1", [b"b"]))


@scenario(only_marline=True, counts_writes=True)
def no_job_is_lost_to_a_worker_that_leaves_during_a_slow_sync(_server):
    with Deployment(True, ["--slow-disk-time", 0]) as nodes, Balancer(nodes.nodes) as balancer:
        with balancer.connect() as client:
            expect(client, ("RPUSH q job", 1))
            nodes.delay_syncs(4000)
            client.send(b"BRPOP q 0\r\n")
            time.sleep(2)
        nodes.delay_syncs(0)
        eventually(lambda: "cmdstat_brpop:" in nodes.leader.call("INFO", "all").decode(), "nothing was popped")
        eventually(lambda: nodes.leader.call("LRANGE", "q", 0, -1) == [b"job"], "the job is not back")


@scenario(only_marline=True)
def a_stopping_balancer_waits_as_long_as_replies_arrive(server):
    with Balancer([server]) as balancer, balancer.connect() as client:
        client.send(b"PING\r\n" + b"BLPOP q 3\r\nINCR n\r\n" * 4)
        equal(client.read_reply(), "PONG")
        balancer.process.terminate()
        eventually(lambda: server.call("GET", "n") == b"1", "nothing is executed")
        client.send(b"INCR n\r\n")
        equal(client.read_to_end(), b"".join(b"*-1\r\n:%d\r\n" % n for n in (1, 2, 3, 4)))
        equal(balancer.process.wait(patience(20)), 0)
    equal(server.call("GET", "n"), b"4")


@scenario(only_marline=True, quick=True)
def a_last_line_without_a_newline_gets_the_error_of_a_node(server):
    def replies(port, text):
        with socket.create_connection(("127.0.0.1", port), 20) as connection:
            connection.sendall(text)
            connection.shutdown(socket.SHUT_WR)
            return connection.makefile("rb").read()

    with Balancer([server]) as balancer:
        for text in (b"SET a 1\nSET b 2", b"GET a", b"PING\n*1\r\n$4\r\nPI", b"QUIT\nSET b 2"):
            equal(replies(balancer.port, text), replies(server.port, text), text)
    expect(server.connect(), ("GET b", None))


@scenario(only_marline=True, quick=True)
def a_client_that_closes_its_side_at_once_gets_its_element(_server):
    with balanced_cluster() as (cluster, balancer):
        for _ in range(20):
            cluster.nodes[0].call("RPUSH", "q", "job")
            with balancer.connect() as client:
                client.send(b"BLPOP q 1\r\n")
                client.shutdown_write()
                equal(client.read_to_end(), b"*2\r\n$1\r\nq\r\n$3\r\njob\r\n")
        equal(cluster.nodes[0].call("LLEN", "q"), 0)


@scenario(only_marline=True, alone=True)
def a_read_does_not_wait_for_the_sync_of_another_client(_server):
    with Deployment(True, ["--slow-disk-time", 0]) as nodes, Balancer(nodes.nodes) as balancer:
        writer, reader = balancer.connect(), balancer.connect()
        expect(writer, ("SET other 1", "OK"))
        nodes.delay_syncs(6000)
        writer.send(b"SET written 1\r\n")
        eventually(lambda: "calls=2," in info(nodes.leader)["cmdstat_set"], "the write has not begun")
        expect(reader, ("GET other", b"1"))
        equal(transaction(reader, "GET other"), [b"1"])
        check(not has_reply(writer), "the reads have waited for the write")
        nodes.delay_syncs(0)
        equal(writer.read_reply(), "OK")


@scenario(only_marline=True, quick=True)
def a_transaction_that_only_reads_is_not_logged(_server):
    with balanced_cluster(shards=3) as (cluster, balancer):
        clients = [balancer.connect() for _ in range(3)] + [node.connect() for node in cluster.nodes]
        value, shard = os.urandom(200_000), cluster.shard_of("k")
        clients[0].call("SET", "k", value)
        cluster.wait_until_caught_up()
        before = int(cluster.nodes[0].shards()[str(shard)]["applied"])
        for client in clients * 10:
            equal(transaction(client, "GET k"), [value])
        entries = int(cluster.nodes[0].shards()[str(shard)]["applied"]) - before
        check(entries < 5, f"60 reads have added {entries} entries to the log")


@scenario(only_marline=True)
def a_client_stays_after_its_password_is_removed(_server):
    with balanced_cluster() as (cluster, balancer):
        admin, client = cluster.nodes[0].connect(), balancer.connect()
        expect(admin, ("ACL SETUSER app on >old ~* +@all", "OK"))
        expect(client, ("AUTH app old", "OK"), ("SET a 1", "OK"))
        expect(admin, ("ACL SETUSER app >new <old", "OK"))
        expect(client, (("EVAL", COUNT, 1, "a"), 2))
        equal(transaction(client, "INCR a"), [3])


@scenario(only_marline=True)
def a_monitor_does_not_see_the_questions_of_the_balancer(server):
    with Balancer([server]) as balancer, balancer.connect() as monitor, balancer.connect() as client:
        expect(monitor, ("MONITOR", "OK"))
        time.sleep(1)
        client.call("INFO", "SERVER", "NODES")
        client.call("ECHO", "end")
        equal([monitor.read_reply().partition("] ")[2] for _ in range(2)], ['"INFO" "SERVER" "NODES"', '"ECHO" "end"'])


@scenario(only_marline=True, quick=True)
def a_request_beyond_the_memory_of_the_balancer_is_refused(server):
    balancer = Balancer([server])
    balancer.command = ["prlimit", f"--data={800 << 20}", *balancer.command]
    with balancer, balancer.connect() as client:
        client.send(b"PING\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n" % (400 << 20) + b"x" * (1 << 20))
        equal([client.read_reply(), client.read_reply()], ["PONG", Error("memory of the balancer")])
        equal(client.read_to_end(), b"")
        expect(balancer.connect(), (("SET", "k", "x" * (20 << 20)), "OK"))


@scenario(only_marline=True, quick=True)
def a_request_that_precedes_the_limits_of_the_node_is_refused_too(server):
    expect(server, ("CONFIG SET proto-max-bulk-len 2mb", "OK"))
    with Balancer([server]) as balancer:
        # The balancer learns the limits from its first connection for a client.
        server.process.send_signal(signal.SIGSTOP)
        with balancer.connect() as client:
            client.send(b"*2\r\n$4\r\nECHO\r\n$3000000\r\n")
            time.sleep(0.1)
            server.process.send_signal(signal.SIGCONT)
            equal(client.read_to_end(), b"-ERR Protocol error: invalid bulk length\r\n")


@scenario(only_marline=True)
def the_limits_of_a_node_hold_through_the_balancer(server):
    admin = server.connect()
    expect(admin, ("CONFIG SET proto-max-bulk-len 2mb client-query-buffer-limit 1mb", "OK"))
    with Balancer([server]) as balancer:
        with balancer.connect() as client:
            client.send(b"*2\r\n$4\r\nECHO\r\n$3000000\r\n")
            equal(client.read_to_end(), b"-ERR Protocol error: invalid bulk length\r\n")
        with balancer.connect() as client:
            queued = [client.call("MULTI")] + [client.call("SET", "k", "x" * 400_000) for _ in range(3)]
            equal((queued[-1], client.read_to_end()), (Error("client-query-buffer-limit"), b""))
        with balancer.connect() as client, pytest.raises(ConnectionError):
            pipeline(client, "BLPOP none 0", *[("SET", "k", "x" * 100_000)] * 30)
        expect(admin, ("CONFIG SET timeout 1", "OK"))
        equal(balancer.connect().read_to_end(), b"", "an idle client")
        expect(admin, ("CONFIG SET timeout 0 auth-timeout 1", "OK"), ("ACL SETUSER default >secret", "OK"))
        stranger = balancer.connect()
        equal((stranger.read_reply(), stranger.read_to_end()), (Error("auth-timeout"), b""))
        expect(admin, ("CONFIG SET auth-timeout 0", "OK"))
        with balancer.connect() as stranger:
            stranger.send(b"*2\r\n$4\r\nECHO\r\n$100000\r\n")
            equal(stranger.read_reply(), Error("unauthenticated bulk length"))
        expect(admin, ("ACL SETUSER default nopass", "OK"), ("CONFIG SET maxclients 4", "OK"))
        clients = [balancer.connect() for _ in range(4)]
        equal(clients[-1].read_reply(), Error("max number of clients"))
        expect(admin, ("CONFIG SET maxclients 100", "OK"))


@scenario(only_marline=True, quick=True)
def a_subscriber_that_does_not_read_is_disconnected_as_on_a_node(server):
    with Balancer([server]) as balancer, balancer.connect() as subscriber, server.connect() as publisher:
        subscriber.call("SUBSCRIBE", "c")
        eventually(lambda: publisher.call("PUBLISH", "c", "x" * (1 << 20)) == 0, "the subscriber is kept", 60, 0)
        check(len(subscriber.read_to_end()) < 64 << 20, "more messages than a node keeps")


@scenario(only_marline=True, seconds=240)
def a_cut_between_the_leader_and_a_follower_causes_no_error(_server):
    network = current_hosts().network
    with balanced_cluster() as (cluster, balancer):
        leader = cluster.busiest_leader()
        follower = next(node for node in cluster.nodes if node is not leader)
        network.drop(leader.number, follower.number)
        network.drop(follower.number, leader.number)
        clients, count, end = [balancer.connect() for _ in range(3)], 0, time.monotonic() + 8
        while time.monotonic() < end:
            count, begun = count + 1, time.monotonic()
            equal(clients[count % 3].call("INCR", "n"), count)
            check_time(time.monotonic() - begun < 3, "a command waits")
        equal(follower.call("INCR", "n"), count + 1)


@scenario(only_marline=True, seconds=1800, counts_writes=True)
def bullmq_flows_run_through_kills_and_a_rolling_restart(request, tmp_path):
    """The leader is killed once for every 10 of --cycles."""
    added, done, log = tmp_path / "added", tmp_path / "done", tmp_path / "log"

    def lines(path):
        return path.read_text().split() if path.exists() else []

    def wait_for_progress():
        goal = len(lines(done)) + 3
        eventually(lambda: len(lines(done)) >= goal, "no flow is completed", 40)

    with Cluster() as cluster, Balancer(cluster.nodes) as balancer:
        with worker("node", PROGRAMS / "node/bullmq_flows.mjs", balancer.port, added, done, log=log):
            for _ in range(max(1, request.config.option.cycles // 10)):
                wait_for_progress()
                leader = cluster.busiest_leader()
                leader.kill()
                wait_for_progress()
                leader.start()
                cluster.wait_until_ready()
            restart_all(cluster)
            wait_for_progress()
            flows = set(lines(added))
            eventually(lambda: flows <= set(lines(done)), "flows are not completed", 40)
        equal(log.read_text(), "", "errors")
        equal(len(lines(done)), len(set(lines(done))), "completed flows")
        return f"{len(flows)} flows"
