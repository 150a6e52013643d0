"""django_growth.py PORT GATE: uses the same sessions again and again, and fills Django's cache with pages that are read
only once, until the file GATE exists. Prints "served NUMBER" for each round, "error TEXT", and at the end "done"."""

import itertools
import os
import sys
import time

import django
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache

SESSIONS, SESSIONS_PER_ROUND = 20, 5
PAGES_PER_ROUND, PAGE_BYTES, ROUND_SECONDS = 8, 10_000, 0.05


def expect(actual, expected, what):
    if actual != expected:
        print(f"error {what}: {str(actual)[:100]}, expected {str(expected)[:100]}", flush=True)


def new_session():
    session = SessionStore()
    session["visits"] = 0
    session.save()
    return session.session_key


def serve(number, visits):
    for key in list(visits)[:SESSIONS_PER_ROUND]:
        session, count = SessionStore(key), visits.pop(key)
        expect(session.get("visits"), count, f"visits of session {key}")
        session["visits"] = count + 1
        session.save()
        visits[session.session_key] = count + 1
    pages = {f"page:{number}:{it}": str(number).ljust(PAGE_BYTES) for it in range(PAGES_PER_ROUND)}
    cache.set_many(pages)
    expect(cache.get_many(pages), pages, f"new pages of round {number}")
    expect(cache.incr("rounds"), number, "rounds")


def main(port, gate):
    backend = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"redis://127.0.0.1:{port}/2", "TIMEOUT": 3600}
    # The default timeout of redis-py is a time bound, which holds only on an idle machine.
    if not os.environ.get("MARLINE_TIMED"):
        backend["OPTIONS"] = {"CONNECTION_POOL_KWARGS": {"socket_timeout": None}}
    settings.configure(SECRET_KEY="test", CACHES={"default": backend})
    django.setup()
    visits = {new_session(): 0 for _ in range(SESSIONS)}
    cache.set("rounds", 0)
    for number in itertools.takewhile(lambda _: not os.path.exists(gate), itertools.count(1)):
        try:
            serve(number, visits)
        except Exception as error:
            print(f"error {error!r}", flush=True)
        print(f"served {number}", flush=True)
        time.sleep(ROUND_SECONDS)
    print("done", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
