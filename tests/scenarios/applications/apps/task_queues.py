"""task_queues.py PORT: jobs of dramatiq and of huey. A failed assertion exits with 1."""

import sys

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from huey import RedisHuey

PORT = int(sys.argv[1])


def use_dramatiq():
    """The first attempt of one job fails."""
    broker, attempts, done = RedisBroker(url=f"redis://127.0.0.1:{PORT}/1"), [], []
    dramatiq.set_broker(broker)

    @dramatiq.actor(min_backoff=10, max_backoff=10)
    def record(number):
        attempts.append(number)
        if attempts.count(7) == 1 and number == 7:
            raise ValueError("first attempt")
        done.append(number)
    worker = dramatiq.Worker(broker, worker_threads=2)
    worker.start()
    for number in range(50):
        record.send(number)
    broker.join(record.queue_name, timeout=20_000)
    worker.join()
    worker.stop()
    assert sorted(done) == list(range(50)), done
    assert len(attempts) == 51, attempts


def use_huey():
    huey = RedisHuey("huey", port=PORT)

    @huey.task()
    def add(a, b):
        return a + b
    consumer = huey.create_consumer(workers=2)
    consumer.start()
    results = [add(number, 1) for number in range(20)]
    later = add.schedule((5, 5), delay=1)
    assert [result.get(blocking=True, timeout=10) for result in results] == list(range(1, 21))
    assert later.get(blocking=True, timeout=10) == 10
    consumer.stop(graceful=True)


use_dramatiq()
use_huey()
