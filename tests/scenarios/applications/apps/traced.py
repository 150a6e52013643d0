"""traced.py rq|django|limits JOBS: applications whose commands scripts/bench traces records. REDIS_URL is the server.

Each function imports its own library, because the imports take longer than the jobs."""

import os
import sys

URL = os.environ["REDIS_URL"]
USERS, PAGES = 20, 25


def enqueue(count):
    """Adds jobs for a worker of RQ."""
    from redis import Redis
    from rq import Queue

    queue = Queue(connection=Redis.from_url(URL))
    for number in range(count):
        queue.enqueue("jobs.add", number, 1)


def serve_pages(count):
    """Each page view reads a session, a page and three fragments from Django's cache, and increments a counter.
    Every fifth view also saves the session and invalidates the page."""
    from django.core.cache.backends.redis import RedisCache

    cache = RedisCache(URL, {"TIMEOUT": 3600})
    fragments = {name: name * 50 for name in ("header", "menu", "footer")}
    cache.set_many({**fragments, "views": 0})
    for number in range(count):
        user, page = f"session:{number % USERS}", f"page:{number % PAGES}"
        session = cache.get_or_set(user, {"user": user, "cart": []})
        cache.get_or_set(page, "<p>text</p>" * 400)
        assert cache.get_many(fragments) == fragments
        cache.incr("views")
        if number % 5 == 0:
            cache.set(user, {**session, "cart": [*session["cart"], number]})
            cache.delete(page)


def limit_requests(count):
    """Each request is checked against a fixed window and a moving window. Both reject the last fifth."""
    from limits import RateLimitItemPerHour
    from limits.storage import RedisStorage
    from limits.strategies import FixedWindowRateLimiter, MovingWindowRateLimiter

    storage, limit = RedisStorage(URL), RateLimitItemPerHour(max(1, count * 4 // 5 // USERS))
    for number in range(count):
        FixedWindowRateLimiter(storage).hit(limit, "fixed", str(number % USERS))
        MovingWindowRateLimiter(storage).hit(limit, "moving", str(number % USERS))


{"rq": enqueue, "django": serve_pages, "limits": limit_requests}[sys.argv[1]](int(sys.argv[2]))
