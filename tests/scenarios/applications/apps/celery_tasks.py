"""celery_tasks.py PORTS NAME [MASTER]: a Celery worker with one process. Messages are acknowledged after their task.

PORTS: one server, or nodes of a cluster, such as 7001,7002: if one is lost, the worker connects to the next.
MASTER: the ports are those of sentinels, which know a master of this name.
"""

import sys

import jobs
from celery import Celery, shared_task


def create_app(*ports, master_name=None):
    """The first port has the results."""
    brokers = ";".join(f"redis://127.0.0.1:{port}/0" for port in ports)
    app = Celery("celery_tasks", broker=brokers, backend=f"redis://127.0.0.1:{ports[0]}/1")
    app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True, worker_prefetch_multiplier=1,
                    broker_connection_retry_on_startup=True)
    if master_name:
        sentinels, options = brokers.replace("redis:", "sentinel:"), {"master_name": master_name}
        app.conf.update(broker_url=sentinels, broker_transport_options=options,
                        result_backend=sentinels, result_backend_transport_options=options)
    return app


add = shared_task(jobs.add, name="add")
append = shared_task(jobs.append, name="append", ignore_result=True)
record = shared_task(jobs.record, name="record", ignore_result=True)


@shared_task(name="total")
def total(numbers):
    return sum(numbers)


@shared_task(name="succeed_later", bind=True)
def succeed_later(task):
    """Fails once; returns the number of retries."""
    if not task.request.retries:
        raise task.retry(countdown=0)
    return task.request.retries


if __name__ == "__main__":
    ports, name, *master = sys.argv[1:]
    app = create_app(*ports.split(","), master_name=master[0] if master else None)
    app.worker_main(["worker", "--hostname", name, "--concurrency", "1", "--loglevel", "INFO"])
