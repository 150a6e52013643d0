"""django_appends.py Django PORT EXECUTED [ENQUEUED]

As queue_appends.py, with Django's cache. A job is one `set_many`, and counts as executed if all of its keys are found
once the first one is.
"""

import itertools
import sys
import time

import jobs
from django.core.cache.backends.redis import RedisCache

_, port, executed, *enqueued = sys.argv[1:]
cache = RedisCache(f"redis://127.0.0.1:{port}/3", {"TIMEOUT": 3600, "OPTIONS": {"socket_timeout": None}})

for number in itertools.count():
    values = {f"{name}:{number}": number for name in "abcd"}
    if enqueued:
        cache.set_many(values)
        with open(enqueued[0], "a") as file:
            file.write(f"{number}\n")
        time.sleep(0.1)
        continue
    while cache.get(f"a:{number}") is None:
        time.sleep(0.02)
    if cache.get_many(values) == values:
        jobs.append(executed, number)
