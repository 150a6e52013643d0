"""Notifications about hash fields whose order depends on timing; tests/differential compares the others with Redis."""

from support.deployment import Error, expect, has_reply, pipeline, script
from support.harness import equal, scenario
from support.server import eventually


def subscribe(deployment, *channels):
    """A subscriber that the leader knows of. It also gets the events of the key `marker`."""
    deployment.configure("notify-keyspace-events", "KghSTIV")
    subscriber = deployment.connect()
    for channel in ("__subkeyspace@0__:marker", *channels):
        subscriber.call("SUBSCRIBE", channel)
    eventually(lambda: deployment.front.call("HINCRBY", "marker", "n", 1) and has_reply(subscriber), "no event arrives")
    messages(deployment, subscriber)
    return subscriber


def messages(deployment, subscriber):
    """The messages about all changes so far."""
    deployment.front.call("HSET", "marker", "end", 1)
    return list(iter(lambda: subscriber.read_reply()[2], b"hset|3:end"))


def expired_fields(subscriber):
    """The fields in the next `hexpired` of __subkeyevent, if they contain no comma."""
    return [item.split(b":", 1)[1] for item in subscriber.read_reply()[2].split(b"|", 1)[1].split(b",")]


@scenario(only_marline=True)
def each_expired_field_is_named_once(deployment):
    subscriber, client = subscribe(deployment, "__subkeyevent@3__:hexpired"), deployment.connect()
    client.call("SELECT", 3)
    for count in (3, 2500):
        for others in ([], ["HSET h stays 1"]):
            names = [b"f%d" % number for number in range(count)]
            pairs = [word for name in names for word in (name, 1)]
            pipeline(client, "DEL h", *others, ["HSETEX", "h", "PX", 50, "FIELDS", count, *pairs])
            found = []
            while len(found) < count:
                found += expired_fields(subscriber)
            equal(sorted(found), sorted(names))
            equal([client.call("HLEN", "h"), messages(deployment, subscriber)], [len(others), []])


@scenario(only_marline=True, quick=True)
def fields_that_a_write_finds_expired_are_reported_before_it(deployment):
    subscriber, client = subscribe(deployment, "__subkeyspace@0__:h", "__keyspace@0__:h"), deployment.connect()
    created = [b"hset", b"hset|1:a", b"hexpire", b"hexpire|1:a", b"hexpired", b"hexpired|1:a"]
    for deleted in ([b"del"], []):
        pipeline(client, "HSETEX h PX 1 FIELDS 1 a 1", "DEBUG SLEEP 0.005", "HINCRBY h b 1")
        equal(messages(deployment, subscriber), [*created, *deleted, b"hincrby", b"hincrby|1:b"])


@scenario(only_marline=True, quick=True)
def fields_of_an_undone_script_are_not_reported(deployment):
    subscriber, client = subscribe(deployment, "__subkeyspace@0__:h"), deployment.connect()
    deployment.configure("script-time-limit", 50)
    endless = script("redis.call('HSET', 'h', 'undone', 1) while true do end")
    expect(client, (endless, Error()), ("HSET h kept 1", 1))
    equal(messages(deployment, subscriber), [b"hset|4:kept"])
