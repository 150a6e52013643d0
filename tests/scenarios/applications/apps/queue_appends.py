"""queue_appends.py RQ|Dramatiq PORT EXECUTED [ENQUEUED]

With ENQUEUED, enqueues numbered jobs until it is ended, and appends the number of each to that file. Without, runs
them: each appends its number to EXECUTED.
"""

import functools
import itertools
import signal
import sys
import time

import dramatiq
import jobs
import redis
import rq
from dramatiq.brokers.redis import RedisBroker

library, port, executed, *enqueued = sys.argv[1:]
client = redis.Redis(port=int(port), socket_timeout=None)
queue, broker = rq.Queue(connection=client), RedisBroker(client=client)
actor = dramatiq.actor(jobs.append, broker=broker)

if enqueued:
    enqueue = functools.partial(queue.enqueue, jobs.append) if library == "RQ" else actor.send
    with open(enqueued[0], "a", buffering=1) as file:
        for number in itertools.count():
            enqueue(executed, number)
            file.write(f"{number}\n")
            time.sleep(0.1)
elif library == "RQ":
    rq.SimpleWorker([queue], connection=client).work()
else:
    dramatiq.Worker(broker, worker_threads=2).start()
    signal.pause()
