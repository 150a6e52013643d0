"""celery_rate.py [SECONDS]: with SECONDS, eight processes send tasks, and the number per second is printed; without,
eight workers run them until they are ended. The tasks do nothing. REDIS_URL is the server."""

import multiprocessing
import os
import sys
import time

from celery import Celery

PROCESSES = 8

app = Celery("celery_rate", broker=os.environ["REDIS_URL"])
app.conf.update(task_acks_late=True, task_ignore_result=True, broker_connection_retry_on_startup=True)


@app.task(name="nothing")
def nothing(number):
    return number


def send(seconds):
    """The tasks per second of one process, without the first, which connects."""
    nothing.delay(0)
    all_started.wait()
    start, count = time.monotonic(), 0
    while time.monotonic() < start + seconds:
        nothing.delay(count := count + 1)
    return count / (time.monotonic() - start)


def work(number):
    """A worker consumes on one connection, whatever the size of its pool."""
    worker = app.WorkController(
        hostname=f"worker{number}", pool_cls="solo", without_mingle=True, without_gossip=True, without_heartbeat=True
    )
    all_started.wait()
    worker.start()


if __name__ == "__main__":
    # The processes inherit the modules that this imports, instead of importing them eight times.
    app.connection().ensure_connection().release()
    context = multiprocessing.get_context("fork")
    all_started = context.Barrier(PROCESSES)
    with context.Pool(PROCESSES) as pool:
        if sys.argv[1:]:
            print(sum(pool.map(send, [float(sys.argv[1])] * PROCESSES, chunksize=1)))
        else:
            pool.map(work, range(PROCESSES), chunksize=1)
