"""A standby has the users of its source, the settings that change replies, and the SQL tables."""

import signal

from support.cluster import Cluster
from support.copying import Tool, tool
from support.harness import check, contains, equal, scenario
from support.server import eventually
from support.standby import (
    durable,
    revert_and_hide_it,
    save_while_running,
    service,
    wait_for_copy,
    wait_for_finding,
)


def accepts(node, user, password):
    return node.call("AUTH", user, password) == "OK"


def wait_for_login(node, user, password, is_accepted=True):
    eventually(lambda: accepts(node, user, password) == is_accepted, f"{user} with {password} is unchanged", 30, 0.2)


def setting(node, name):
    return node.call("CONFIG", "GET", name)[1].decode()


def set_user(node, name, rules):
    equal(node.call("ACL", "SETUSER", name, *rules.split()), "OK")


@scenario(only_marline=True, seconds=180)
def withdrawn_passwords_and_deleted_users_stop_working_on_every_node():
    with durable() as source, Cluster() as target:
        first = target.nodes[0]
        set_user(source, "app", "on >old ~app:* &news +@read (~other:* +set)")
        set_user(source, "gone", "on >gone ~* +@all")
        set_user(first, "stray", "on >stray ~* +@all")
        with service([source], target.nodes) as running:
            running.wait_for()
            equal(first.call("ACL", "LIST"), source.call("ACL", "LIST"))
            check(accepts(first, "app", "old"), "the standby lacks the user")
            set_user(source, "app", "<old >new -@read revoke:stolen")
            equal(source.call("ACL", "DELUSER", "gone"), 1)
            for node in target.nodes:
                wait_for_login(node, "app", "new")
                wait_for_login(node, "gone", "gone", is_accepted=False)
                check(not accepts(node, "app", "old"), "the withdrawn password works")
            equal(first.call("ACL", "LIST"), source.call("ACL", "LIST"))
            set_user(first, "app", ">added")
            wait_for_login(first, "app", "added", is_accepted=False)
            set_user(source, "app", "<new >last")
            tool("standby", "--promote", first.address)
        equal([accepts(first, "app", it) for it in ("new", "last")], [False, True])


@scenario(only_marline=True, seconds=120)
def the_standby_keeps_the_login_of_the_service_and_the_users_of_its_files(tmp_path):
    for name, text in {
        "password": "own",
        "source": "user both on >source +ping\nuser copy on >source +ping",
        "first": "first",
        "standby": "user both on >standby +ping\nuser local on >local +ping",
    }.items():
        (tmp_path / name).write_text(text + "\n")
        (tmp_path / name).chmod(0o600)
    with durable("--users", tmp_path / "source") as source, durable("--users", tmp_path / "standby") as target:
        with (tmp_path / "source").open("a") as users:
            users.write("user default on >first ~* &* +@all\n")
        equal(source.call("ACL", "LOAD"), "OK")
        set_user(target, "copy", "on >own ~* +@all -@admin +repl|standby +cluster +client +config +acl")
        logins = ["--password-file", tmp_path / "first", "--target-password-file", tmp_path / "password"]
        with Tool("standby", *logins, source.address, f"redis://copy@{target.address}") as running:
            running.wait_for()
            check("not copied" not in running.interrupt(), "the service has a problem")
        contains(str(target.call("DBSIZE")), "NOAUTH")
        for user, password in (("default", "first"), ("copy", "own"), ("both", "standby"), ("local", "local")):
            check(accepts(target, user, password), f"{user} cannot log in")
        for user in ("copy", "both"):
            check(not accepts(target, user, "source"), f"{user} has the password of the source")


@scenario(only_marline=True, seconds=120)
def a_source_without_a_password_does_not_open_its_standby(tmp_path):
    password = tmp_path / "password"
    password.write_text("own")
    with durable() as source, durable() as target:
        set_user(target, "copy", "on >own ~* +@all")
        set_user(target, "default", ">secret")
        with Tool(
            "standby", "--target-password-file", password, source.address, f"redis://copy@{target.address}"
        ) as it:
            it.wait_for()
        contains(str(target.call("DBSIZE")), "NOAUTH")


@scenario(only_marline=True, seconds=120)
def settings_that_change_replies_and_tables_are_copied_but_no_sizes():
    copied = {"maxmemory-policy": "volatile-lru", "search-default-dialect": "2", "sql-dialect": "postgresql"}
    sizes = {"maxmemory": "900000000", "maxclients": "77", "keep-history": "60"}
    with durable("--notify-keyspace-events", "Ex") as source, durable("--maxmemory", "800000000") as target:
        own = {name: setting(target, name) for name in sizes}
        with service([source], [target]) as running:
            running.wait_for()
            equal(setting(target, "notify-keyspace-events"), setting(source, "notify-keyspace-events"))
            for name, value in {**copied, **sizes}.items():
                equal(source.call("CONFIG", "SET", name, value), "OK")
            equal(source.call("FUNCTION", "LOAD", "#!sql name=trips\n'trips/*.csv'"), b"trips")
            eventually(lambda: target.call("REPL", "STANDBY", "TABLES"), "the table is not copied", 30)
            equal(target.call("REPL", "STANDBY", "TABLES"), [b"trips", b"'trips/*.csv'"])
            eventually(lambda: {it: setting(target, it) for it in copied} == copied, "a setting differs", 30)
            equal({name: setting(target, name) for name in sizes}, own)
            equal(source.call("CONFIG", "SET", "maxmemory-policy", "default"), "OK")
            eventually(lambda: setting(target, "maxmemory-policy") == "noeviction", "the policy stays", 30)


@scenario(only_marline=True, seconds=120)
def a_standby_keeps_the_noeviction_of_its_start():
    with durable() as source, durable("--maxmemory-policy", "noeviction") as target:
        equal(source.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru"), "OK")
        with service([source], [target]) as running:
            running.wait_for()
            # A round copies the settings in the order of their names.
            equal(source.call("CONFIG", "SET", "search-default-dialect", "2"), "OK")
            eventually(lambda: setting(target, "search-default-dialect") == "2", "no setting is copied", 30)
            equal(setting(target, "maxmemory-policy"), "noeviction")


@scenario(only_marline=True, seconds=120)
def config_set_on_a_standby_ends_the_safer_option_of_a_setting_that_is_not_copied():
    with durable() as source, durable("--keep-history", "1h") as target, service([source], [target]) as running:
        running.wait_for()
        equal(target.call("CONFIG", "SET", "keep-history", "60"), "OK")
        equal(setting(target, "keep-history"), "60")


@scenario(only_marline=True, seconds=120)
def users_that_the_service_may_not_read_are_a_warning_until_it_may():
    with durable() as source, durable() as target:
        set_user(source, "app", "on >secret +ping")
        set_user(source, "default", "-acl|list")
        with service([source], [target]):
            wait_for_copy(source, target, "keys are copied")
            wait_for_finding(target, 1, "the users are not copied")
            set_user(source, "default", "+acl|list")
            wait_for_login(target, "app", "secret")
            wait_for_finding(target, 0, "s behind")


def withdraw_unnoticed(source, target):
    """Changes a password while the service may not read the users."""
    set_user(source, "app", "on >old +ping")
    wait_for_login(target, "app", "old")
    set_user(source, "default", "-acl|list")
    set_user(source, "app", "<old >new")
    wait_for_finding(target, 1, "the users are not copied")


@scenario(only_marline=True, seconds=180)
def a_standby_without_the_users_of_its_running_source_is_not_promoted():
    with durable() as source, durable() as target, service([source], [target]) as running:
        running.wait_for()
        withdraw_unnoticed(source, target)
        output = tool("standby", "--promote", target.address, code=1)
        for text in ("a withdrawn password may still work", "acl|list", "Nothing was changed"):
            contains(output, text)
        contains(str(target.call("SET", "own", 1)), "READONLY")
        wait_for_copy(source, target, "the source is not fenced")
        set_user(source, "default", "+acl|list")
        wait_for_finding(target, 0, "s behind")
        contains(tool("standby", "--promote", target.address), "has all writes")
        equal([accepts(target, "app", it) for it in ("old", "new")], [False, True])


@scenario(only_marline=True, seconds=180)
def a_standby_without_the_users_is_promoted_by_force_or_when_its_source_is_lost():
    for is_lost in (False, True):
        with durable() as source, durable() as target, service([source], [target]) as running:
            running.wait_for()
            withdraw_unnoticed(source, target)
            if is_lost:
                source.kill()
                contains(tool("standby", "--promote", target.address), "not fenced yet")
            else:
                contains(tool("standby", "--promote", "--force", target.address), "the users are not copied")
            equal(target.call("SET", "own", 1), "OK")


@scenario(only_marline=True, seconds=180)
def a_reverted_source_does_not_bring_a_withdrawn_password_back():
    with durable() as source, durable() as target, service([source], [target]) as running:
        set_user(source, "app", "on >old +ping")
        wait_for_login(target, "app", "old")
        running.wait_for()
        save_while_running([source])
        set_user(source, "app", "<old >new")
        wait_for_login(target, "app", "new")
        running.process.send_signal(signal.SIGSTOP)
        revert_and_hide_it([source])
        running.restart()
        wait_for_finding(target, 2, "shorter or rewritten log")
        check(not accepts(target, "app", "old"), "the withdrawn password works")
