"""Users, functions, tables and shared settings: on all nodes, over restarts, and in backups."""

import signal

from support.cluster import Cluster, Node, placed, write_secret
from support.deployment import OOM, Deployment, Error, expect, has_reply, info, pipeline, transaction
from support.harness import contains, equal, run, scenario
from support.server import Connection, Server, eventually, marline_binary

LIBRARY = "#!lua name=same\nredis.register_function('one', function() return 1 end)"
# What the SQL engine sends for TABLE ADD.
TABLE = "#!sql name=same\n'same.csv'"
MB = 1 << 20


def setting(node, name):
    return node.call("CONFIG", "GET", name)[1].decode()


def settings(nodes, name):
    return [setting(node, name) for node in nodes]


def marline(*arguments, fails=False):
    return run(marline_binary(), *arguments, fails=fails)


@scenario(only_marline=True, core=True)
def shared_settings_hold_on_all_nodes_and_over_restarts(deployment):
    count, client = len(deployment.nodes), deployment.connect()
    expect(
        client,
        ("CONFIG SET timeout 600 maxclients many", Error("maxclients")),
        ("CONFIG GET timeout", [b"timeout", b"0"]),
        ("CONFIG SET timeout 600 lua-time-limit 7000 slowlog-max-len 5", "OK"),
    )
    equal(settings(deployment.nodes, "timeout"), ["600"] * count)
    equal(sorted(settings(deployment.nodes, "slowlog-max-len")), ["128"] * (count - 1) + ["5"])
    equal(pipeline(client, "CONFIG SET maxmemory 1", "SET k v", "CONFIG SET maxmemory 0"), ["OK", OOM, "OK"])
    equal(transaction(client, "CONFIG SET maxclients 77", "CONFIG GET maxclients"), ["OK", [b"maxclients", b"77"]])
    eventually(lambda: settings(deployment.nodes, "maxclients") == ["77"] * count, "a node lacks the value of MULTI")
    # This change is stored after the one of the transaction.
    expect(client, ("ACL SETUSER other", "OK"))
    deployment.restart()
    for name, value in (("timeout", "600"), ("busy-reply-threshold", "7000"), ("maxclients", "77")):
        equal(settings(deployment.nodes, name), [value] * count, name)
    equal(settings(deployment.nodes, "slowlog-max-len"), ["128"] * count)
    expect(deployment.connect(), ("CONFIG SET timeout DEFAULT", "OK"))
    equal(settings(deployment.nodes, "timeout"), ["0"] * count)


@scenario(only_marline=True, core=True)
def key_events_continue_after_a_failover(_server):
    with Cluster() as cluster:
        leader = cluster.busiest_leader()
        equal(leader.call("CONFIG", "SET", "notify-keyspace-events", "E$"), "OK")
        leader.kill()
        eventually(lambda: "0" in cluster.leaders(), "no leader is elected", 30)
        for node in cluster.running():
            with node.connect() as subscriber:
                subscriber.call("SUBSCRIBE", "__keyevent@0__:set")

                def is_notified(node=node, subscriber=subscriber):
                    return node.call("SET", "k", "v") == "OK" and has_reply(subscriber)

                eventually(is_notified, "no event arrives", 30)
                equal(subscriber.read_reply(), [b"message", b"__keyevent@0__:set", b"k"])


@scenario(only_marline=True, core=True)
def own_maxmemory_is_a_ceiling_unless_it_is_changed_on_that_node(_server):
    def limits():
        return [int(value) // MB for value in settings(cluster.nodes, "maxmemory")]

    cluster = Cluster()
    first, second, third = cluster.nodes
    first.options += ["--maxmemory", "100mb"]
    second.options += ["--maxmemory", "100mb"]
    with cluster:
        for node, value, expected in ((third, "200mb", [100, 100, 200]), (first, "150mb", [150, 100, 150])):
            equal(node.call("CONFIG", "SET", "maxmemory", value), "OK")
            equal(limits(), expected)
        for options, expected in (("100mb", [150, 100, 150]), ("80mb", [80, 100, 150])):
            first.kill()
            first.options[-1] = options
            first.launch()
            cluster.wait_until_ready()
            equal(limits(), expected)


@scenario(only_marline=True, core=True)
def a_full_disk_rejects_changes_of_the_catalog(_server):
    with Deployment(is_cluster=False) as deployment:
        deployment.disks[0].free_bytes, deployment.disks[0].limited = 0, 1
        failed = Error("cannot store the catalog")
        expect(
            deployment.connect(),
            ("CONFIG SET timeout 600", failed),
            (("FUNCTION", "LOAD", LIBRARY), failed),
            ("CONFIG GET timeout", [b"timeout", b"0"]),
            ("FUNCTION LIST", []),
        )


@scenario(core=True)
def libraries_are_not_loaded_at_maxmemory(deployment):
    client = deployment.connect()
    expect(client, (("FUNCTION", "LOAD", LIBRARY), b"same"))
    dump = client.call("FUNCTION", "DUMP")
    expect(
        client,
        ("CONFIG SET maxmemory 1", "OK"),
        (("FUNCTION", "LOAD", "REPLACE", LIBRARY), OOM),
        (("FUNCTION", "RESTORE", dump, "REPLACE"), OOM),
        ("FUNCTION DELETE same", "OK"),
        ("CONFIG SET maxmemory 0", "OK"),
        (("FUNCTION", "RESTORE", dump), "OK"),
    )


def fill_catalog(client):
    expect(
        client,
        ("SET k v", "OK"),
        (("FUNCTION", "LOAD", TABLE), b"same"),
        ("FUNCTION LIST", []),
        ("FUNCTION FLUSH", "OK"),
        (("FUNCTION", "LOAD", LIBRARY), b"same"),
        ("CONFIG SET timeout 600", "OK"),
        ("ACL SETUSER app on >app-secret ~k +get (~other* +set)", "OK"),
        ("ACL SETUSER default >secret", "OK"),
    )
    return client.call("ACL", "LIST")


def backup_of(node, path):
    """Makes a backup, which must have the entries of `fill_catalog`."""
    password = path.with_suffix(".password")
    password.write_text("secret")
    password.chmod(0o600)
    marline("backup", "--password-file", password, node.address, path)
    contains(marline("backup", "--verify", path), "users: 2\nlibraries of functions: 1\ntables: 1\nsettings: 1\n")
    return path


def check_catalog(node, users):
    with Connection(node.port) as client:
        expect(
            client,
            ("GET k", Error("NOAUTH")),
            ("AUTH secret", "OK"),
            ("ACL LIST", users),
            ("FCALL one 0", 1),
            ("CONFIG GET timeout", [b"timeout", b"600"]),
            ("AUTH app app-secret", "OK"),
            ("GET k", b"v"),
        )
    backup_of(node, node.home / "again.backup")


@scenario(only_marline=True, core=True)
def backups_and_directories_restore_the_whole_catalog(server):
    with Cluster() as cluster:
        with cluster.nodes[0].connect() as client:
            users = fill_catalog(client)
        backup = backup_of(cluster.nodes[0], server.home / "cluster.backup")
        for node in cluster.nodes:
            node.terminate()
        with Cluster() as new:
            output = marline("import", "--incomplete", new.nodes[1].address, cluster.nodes[0].data)
            contains(
                output, "imported table same\nimported setting timeout\nimported user app\nimported user default\n"
            )
            check_catalog(new.nodes[2], users)
    with Server(data="data") as target:
        marline("import", target.address, backup)
        check_catalog(target, users)
    restored = Server(data="data")
    marline("restore", backup, "--data", restored.data)
    restored.launch()
    try:
        # PING needs the password.
        eventually(lambda: "ready: " in restored.log_text(), "the restored node does not start", 30)
        check_catalog(restored, users)
    finally:
        restored.kill()
        restored.close()


@scenario(only_marline=True, core=True)
def a_target_in_use_keeps_its_users_and_settings(server):
    with Server(data="data") as source, source.connect() as client:
        fill_catalog(client)
        backup = backup_of(source, server.home / "source.backup")
    with server.connect() as client:
        expect(client, ("SELECT 3", "OK"), ("SET used 1", "OK"), ("ACL SETUSER app on nopass", "OK"))
        output = marline("import", server.address, backup)
        contains(output, "the target is in use: user app, user default, setting timeout\n")
        equal(setting(server, "timeout"), "0")
        own = client.call("ACL", "GETUSER", "app")
        contains(marline("import", "--catalog", server.address, backup), "kept the target's user app\n")
        expect(client, ("ACL GETUSER app", own), ("CONFIG GET timeout", [b"timeout", b"600"]))
        expect(client, ("ACL SETUSER default nopass", "OK"))


def is_closed(client):
    try:
        return has_reply(client) and not client.socket.recv(1 << 16)
    except ConnectionResetError:
        return True


@scenario(only_marline=True, core=True)
def clients_without_a_password_keep_nothing_when_their_node_joins(_server):
    secret = "0123456789abcdef" * 2
    with Cluster(secret=secret) as cluster, cluster.nodes[0].connect() as admin:
        expect(admin, ("SET k v", "OK"), ("ACL SETUSER default >secret", "OK"))
        seed = cluster.nodes[1]
        seed.process.send_signal(signal.SIGSTOP)
        with Node(4, ("--join", seed.address, "--cluster-secret-file", write_secret(cluster.nodes[0], secret))) as new:
            plain, guessing, subscriber, monitor = (new.connect() for _ in range(4))
            expect(plain, ("CONFIG SET maxmemory 1 maxmemory-policy allkeys-random", "OK"))
            expect(guessing, ("AUTH default guess", "OK"), ("CONFIG SET timeout 600", "OK"))
            expect(subscriber, ("PSUBSCRIBE *", [b"psubscribe", b"*", 1]))
            expect(monitor, ("MONITOR", "OK"))
            seed.process.send_signal(signal.SIGCONT)
            eventually(lambda: plain.call("PING") == Error("NOAUTH"), "the node does not join", 30)
            # This change is stored after all that the node has deferred.
            expect(plain, ("AUTH secret", "OK"), ("CONFIG SET maxclients 77", "OK"))
            eventually(lambda: setting(admin, "maxclients") == "77", "the setting is not stored", 30)
            for name, value in (("maxmemory", "0"), ("maxmemory-policy", "noeviction"), ("timeout", "0")):
                equal(settings((admin, plain), name), [value] * 2, name)
            expect(admin, ("GET k", b"v"))
            expect(guessing, ("GET k", Error("NOAUTH")))
            for client in (subscriber, monitor):
                eventually(lambda client=client: is_closed(client), "a client without a password still listens")


@scenario(only_marline=True, core=True)
def links_between_nodes_do_not_count_as_clients(_server):
    def admitted(node):
        # The refused connections stay open: they must not take the place either.
        clients = []

        def connects():
            clients.append(node.connect())
            return clients[-1].call("PING") == "PONG"

        eventually(connects, f"{node} accepts no client")
        return clients[-1]

    with Cluster() as cluster:
        equal(cluster.nodes[0].call("CONFIG", "SET", "maxclients", 1), "OK")
        for node in cluster.nodes:
            with admitted(node) as client:
                equal(node.call("PING"), Error("max number of clients"))
                eventually(lambda: info(client, "clients")["connected_clients"] == "1", "links are counted")
                equal(info(client, "clients")["cluster_connections"], "3")


@scenario(only_marline=True, core=True)
def a_node_starts_without_the_stored_settings_that_it_ignores(deployment):
    expect(deployment.connect(), ("CONFIG SET timeout 600 lua-time-limit 7000 lfu-log-factor 3", "OK"))
    node, count = deployment.nodes[0], len(deployment.nodes)
    node.options += ["--timeout", "900", "--ignore-settings", "timeout,lua-time-limit"]
    deployment.restart()
    equal(settings(deployment.nodes, "timeout"), ["900"] + ["600"] * (count - 1))
    equal([setting(node, name) for name in ("busy-reply-threshold", "lfu-log-factor")], ["5000", "3"])
    contains(node.log_text(), "timeout is '900' by ignore-settings instead of '600'")
    equal(node.call("CONFIG", "SET", "timeout", "default"), "OK")
    del node.options[-2:]
    deployment.restart()
    equal(settings(deployment.nodes, "timeout"), ["900"] + ["0"] * (count - 1))
    equal(setting(node, "busy-reply-threshold"), "7000")
    marline("--check-config", "--data", "none", "--ignore-settings", "timeout")
    marline("--check-config", "--data", "none", "--ignore-settings", "port", fails=True)


@scenario(only_marline=True)
def a_start_with_noeviction_evicts_nothing_until_the_next_config_set(deployment):
    """That command may repeat the stored value, and may be sent to any node."""
    count, keys = len(deployment.nodes), 200
    client = deployment.connect()
    expect(client, ("CONFIG SET maxmemory-policy allkeys-lru", "OK"))
    pipeline(client, *(("SET", number, "v" * 50_000) for number in range(keys)))
    for node in deployment.nodes:
        node.options += ["--maxmemory", "5mb", "--maxmemory-policy", "noeviction"]
    deployment.restart()
    client = deployment.connect()
    expect(client, ("CONFIG SET timeout 600", "OK"), ("SET k v", OOM), ("DBSIZE", keys))
    equal(settings(deployment.nodes, "maxmemory-policy"), ["noeviction"] * count)
    contains(deployment.front.process_log(), "instead of the stored 'allkeys-lru', until the next CONFIG SET")
    expect(client, ("CONFIG SET maxmemory-policy allkeys-lru", "OK"))
    wait_for_policy(deployment.nodes, "allkeys-lru")
    eventually(lambda: client.call("DBSIZE") < keys, "no key is evicted", 30)


def wait_for_policy(nodes, policy):
    eventually(lambda: set(settings(nodes, "maxmemory-policy")) == {policy}, f"not all nodes have {policy}", 30)


@scenario(only_marline=True)
def no_leader_evicts_the_keys_of_a_follower_that_is_started_with_noeviction(_server):
    """Also if it was down at the CONFIG SET, and until it is started without the option."""
    with Cluster() as cluster:
        leader = cluster.busiest_leader()
        follower = next(node for node in cluster.nodes if node is not leader)
        follower.terminate()
        change = ("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", "8mb")
        eventually(lambda: leader.call(*change) == "OK", "the settings are not stored", 30)
        follower.options += ["--maxmemory-policy", "noeviction"]
        follower.start()
        eventually(lambda: follower.call("SET", "k", "v") == "OK", "the follower accepts no write", 30)
        wait_for_policy(cluster.nodes, "noeviction")
        with follower.connect() as client:
            replies = [client.call("SET", number, "v" * 200_000) for number in range(60)]
            equal((replies[-1], client.call("DBSIZE")), (OOM, 1 + replies.count("OK")))
        follower.terminate()
        del follower.options[-2:]
        follower.start()
        wait_for_policy(cluster.nodes, "allkeys-lru")


@scenario(only_marline=True)
def config_set_ends_the_noeviction_of_a_new_member_also_while_that_is_down(_server):
    with Cluster() as cluster:
        first, change = cluster.nodes[0], "CONFIG SET maxmemory-policy allkeys-lru"
        expect(first, (change, "OK"))
        with placed(Node(4, ("--join", first.address, "--maxmemory-policy", "noeviction")), 4) as new:
            wait_for_policy([*cluster.nodes, new], "noeviction")
            with first.connect() as client:
                equal(transaction(client, change), ["OK"])
            wait_for_policy([*cluster.nodes, new], "allkeys-lru")
            new.terminate()
            new.start()
            wait_for_policy([*cluster.nodes, new], "noeviction")
            new.kill()
            eventually(lambda: first.call(*change.split()) == "OK", "the setting is not stored", 30)
            wait_for_policy(cluster.nodes, "allkeys-lru")


@scenario(only_marline=True, quick=True)
def only_safer_options_of_a_start_hold_against_stored_settings(_server):
    safer = {
        "maxmemory-policy": ("allkeys-lru", "volatile-ttl"),
        "maxmemory": (str(500 * MB), "0"),
        "keep-history": ("60", "3600"),
        "unknown-outcome": ("disconnect", "error"),
        "acl-pubsub-default": ("allchannels", "resetchannels"),
        "auth-max-failures": ("0", "5"),
        "sentinel-auth": ("no", "yes"),
        "tls-cluster": ("no", "auto"),
    }
    unsafe_values, safe_values = zip(*safer.values(), strict=True)
    with Server(data="data") as node:
        for stored, given in ((unsafe_values, safe_values), (safe_values, unsafe_values)):
            for name, value in zip(safer, stored, strict=True):
                equal(node.call("CONFIG", "SET", name, value), "OK")
            node.kill()
            # A node's own maxmemory is a ceiling.
            options = zip(safer, given, strict=True)
            node.options = [f"--{name}={value}" for name, value in options if name != "maxmemory" or value == "0"]
            node.start()
            equal(tuple(setting(node, name) for name in safer), safe_values)


@scenario(only_marline=True, quick=True)
def import_keeps_the_noeviction_with_which_its_target_was_started(_server):
    with Server(data="data") as source:
        equal(source.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru"), "OK")
        backup = source.home / "cache.backup"
        marline("backup", source.address, backup)
        for options, expected in ((("--maxmemory-policy", "noeviction"), "noeviction"), ((), "allkeys-lru")):
            with Server(options=options) as target:
                marline("import", target.address, backup)
                equal(setting(target, "maxmemory-policy"), expected)


@scenario(only_marline=True, core=True)
def import_never_raises_the_maxmemory_of_its_target(_server):
    with Server(data="data") as source:
        kept = "kept the target's"
        for value, expected, verb in (("8gb", 100, kept), ("0", 100, kept), ("50mb", 50, "imported")):
            equal(source.call("CONFIG", "SET", "maxmemory", value), "OK")
            backup = source.home / f"{value}.backup"
            marline("backup", source.address, backup)
            with Server(options=("--maxmemory", "100mb")) as target:
                output = marline("import", target.address, backup)
                equal(setting(target, "maxmemory"), str(expected * MB), value)
                contains(output, f"{verb} setting maxmemory")
