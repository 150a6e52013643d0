"""Commands and scripts that take seconds or much memory."""

from harness import check, equal, scenario
from resp import ErrorReply
from server import Server


@scenario(only_marline=True)
def a_reply_that_exceeds_the_available_memory_is_refused():
    limit = 700 << 20
    with Server(prefix=("bash", "-c", f'ulimit -v {limit >> 10} && exec "$@"', "-")) as server, server.connect() as client:
        equal(client.call("CONFIG", "GET", "client-output-limit")[1], b"%d" % (limit // 8))
        equal(client.call("SADD", "s", "x" * 1000), 1)
        equal(client.call("SADD", "tiny", "x"), 1)
        for key, count in (("s", 1_000_000), ("s", 400_000), ("tiny", 50_000_000)):
            check(isinstance(client.call("SRANDMEMBER", key, -count), ErrorReply), f"{count} members of {key} were returned")
        equal(client.call("SRANDMEMBER", "s", -2), [b"x" * 1000] * 2)
