"""Applications that are built on Redis: job queues, web frameworks and locks, on one node and on a cluster of which a
node is killed. Their code is in apps/ and node/."""

import contextlib
import datetime
import shutil
import signal
import sys
import tempfile
import threading

import celery
import flask
import kombu
import redis
from flask_limiter import Limiter
from flask_limiter.util import get_remote_address
from rq import Queue, Retry

from support.balancer import Balancer
from support.cluster import Cluster
from support.harness import PROGRAMS, Skip, check, equal, run, scenario
from support.programs import APPS, celery_tasks, jobs, succeeds, worker
from support.resp import encode
from support.server import Connection, eventually, patience, wait_while

JOBS = 120
# This job kills a node.
KILLER = 30


def celery_worker(port, name="worker"):
    return worker(sys.executable, "celery_tasks.py", port, name)


def rq_worker(port, *options):
    return worker(sys.executable, "-m", "rq.cli", "worker", "--url", f"redis://127.0.0.1:{port}", *options)


@scenario()
def celery_runs_tasks_and_chords(server):
    """A task that is retried, and one that is delayed."""
    app = celery_tasks.create_app(server.port)
    with celery_worker(server.port), app:
        results = [celery_tasks.add.delay(number, number) for number in range(50)]
        equal([result.get(timeout=patience(20)) for result in results], [2 * number for number in range(50)])
        chord = celery.chord(celery_tasks.add.s(number, 1) for number in range(10))
        equal(chord(celery_tasks.total.s()).get(timeout=patience(20)), 55, "result of a chord")
        equal(celery_tasks.succeed_later.delay().get(timeout=patience(20)), 1, "retries")
        equal(celery_tasks.add.apply_async((1, 2), countdown=0.5).get(timeout=patience(20)), 3, "result of a delayed task")
        equal([list(reply.values()) for reply in app.control.ping(timeout=60, limit=1)], [[{"ok": "pong"}]])


@scenario(quick=True)
def rq_runs_jobs(server):
    """Jobs that succeed, fail, succeed after others, and are scheduled."""
    with redis.Redis(port=server.port) as client, rq_worker(server.port, "--with-scheduler"):
        queue = Queue(connection=client)
        succeeding = [queue.enqueue("jobs.add", number, 1) for number in range(30)]
        failing = queue.enqueue("jobs.fail")
        dependent = queue.enqueue("jobs.add", 1, 2, depends_on=succeeding)
        scheduled = queue.enqueue_in(datetime.timedelta(seconds=1), "jobs.add", 5, 5)
        for job in (*succeeding, dependent, scheduled):
            eventually(lambda: job.get_status().value == "finished", f"{job} is not finished", 20)
        equal([job.return_value() for job in (*succeeding, dependent, scheduled)], [*range(1, 31), 3, 10])
        equal(failing.get_status().value, "failed")
        equal((len(queue.finished_job_registry), len(queue.failed_job_registry)), (32, 1))


@scenario()
def django_has_caches_sessions_and_channels(server):
    run(sys.executable, APPS / "django_site.py", server.port)


@scenario()
def dramatiq_and_huey_run_jobs(server):
    run(sys.executable, APPS / "task_queues.py", server.port)


def limited_site(port):
    """A client of a site that allows three requests."""
    site = flask.Flask("site")
    Limiter(get_remote_address, app=site, default_limits=["3 per hour"], storage_uri=f"redis://127.0.0.1:{port}")
    site.add_url_rule("/", view_func=lambda: "welcome")
    return site.test_client()


@scenario(quick=True)
def flask_limiter_refuses_the_fourth_request(server):
    with limited_site(server.port) as client:
        equal([client.get("/").status_code for _ in range(5)], [200, 200, 200, 429, 429])


@scenario(quick=True)
def locks_of_redis_py_are_exclusive(server):
    """Threads that hold the lock increment a counter by GET and SET."""
    def count():
        with redis.Redis(port=server.port) as client:
            for _ in range(25):
                with client.lock("lock", timeout=30, sleep=0.001):
                    client.set("n", int(client.get("n") or 0) + 1)
    threads = [threading.Thread(target=count) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    equal(server.call("GET", "n"), b"100")


@scenario(quick=True)
def bullmq_runs_jobs(server):
    run("node", PROGRAMS / "node/bullmq.mjs", server.port)


@scenario(quick=True)
def express_redlock_and_bull_work(server):
    """Sessions and a rate limit; locks; jobs."""
    run("node", PROGRAMS / "node/web.mjs", server.port)


@scenario(quick=True)
def nextjs_caches_and_revalidates_pages(server):
    run("node", PROGRAMS / "nextjs/cache.mjs", server.port)


@scenario(quick=True)
def sidekiq_runs_jobs(server):
    """One of them fails, and is kept to be retried; one is scheduled."""
    if not shutil.which("sidekiq"):
        raise Skip("sidekiq is not installed")
    url = f"redis://127.0.0.1:{server.port}"
    with worker("sidekiq", "-r", "./sidekiq_jobs.rb", "-c", 2, REDIS_URL=url):
        run("env", f"REDIS_URL={url}", "ruby", APPS / "sidekiq_jobs.rb", 100)
        eventually(lambda: server.call("SCARD", "done") == 99, "jobs are missing", 30)
        eventually(lambda: server.call("ZCARD", "retry") == 1, "the failed job is lost")


@scenario(quick=True)
def laravel_has_a_cache_locks_sessions_and_queues(server):
    if not shutil.which("php"):
        raise Skip("PHP is not installed")
    run("php", APPS / "laravel.php", server.port)


@contextlib.contextmanager
def balanced_cluster():
    """A cluster behind a balancer; returns the balancer's port and the node that leads most."""
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer:
        eventually(balancer.knows_leaders, "the balancer does not know the leaders")
        leader = cluster.busiest_leader()
        yield balancer.port, leader
        equal(leader.process.wait(patience(10)), -signal.SIGKILL, "exit code of the killed node")


def check_jobs_survive(enqueue, leader, *errors):
    """Enqueues jobs before and after one of them kills the leader. All must be done. If `enqueue` raises one of the
    errors, the job may have been enqueued nevertheless; it is enqueued again."""
    with tempfile.NamedTemporaryFile() as file:
        def enqueue_jobs(numbers):
            for number in numbers:
                victim = leader.process.pid if number == KILLER else None
                eventually(lambda: succeeds(lambda: enqueue(file.name, number, victim), *errors),
                           f"job {number} cannot be enqueued", 20)

        def missing():
            return sorted(set(range(JOBS)) - jobs.finished(file.name))
        enqueue_jobs(range(JOBS // 2))
        eventually(lambda: KILLER not in missing(), "the job that kills the leader has not run", 20)
        enqueue_jobs(range(JOBS // 2, JOBS))
        wait_while(lambda: f"missing jobs: {missing()}" if missing() else None, 40)


@scenario(only_marline=True, counts_writes=True)
def celery_loses_no_task_when_a_node_is_killed(_server):
    with balanced_cluster() as (port, leader), celery_worker(port), celery_tasks.create_app(port):
        check_jobs_survive(celery_tasks.record.delay, leader, kombu.exceptions.OperationalError)


@scenario(only_marline=True)
def idle_celery_workers_survive_a_killed_node(_server):
    """They wait in BRPOP, through different nodes."""
    with balanced_cluster() as (port, leader), contextlib.ExitStack() as stack:
        app = stack.enter_context(celery_tasks.create_app(port))
        for number in range(3):
            stack.enter_context(celery_worker(port, f"worker{number}"))

        def all_answer():
            return len(app.control.ping(timeout=5, limit=3)) == 3
        eventually(all_answer, "the workers do not answer", 20)
        leader.process.kill()
        errors = (AssertionError, kombu.exceptions.OperationalError, redis.RedisError)
        eventually(lambda: succeeds(lambda: check(all_answer(), "no answer"), *errors), "a worker has exited", 20)


@scenario(only_marline=True)
def stream_readers_survive_a_killed_node(_server):
    """XREAD returns an entry that is added later, or the connection is closed. Other clients are not delayed."""
    with balanced_cluster() as (port, leader), Connection(port, timeout=10) as reader, redis.Redis(port=port) as writer:
        reader.send(encode(["XREAD", "BLOCK", 0, "STREAMS", "events", 0]))
        eventually(lambda: "cmd=xread" in str(leader.call("CLIENT", "LIST")), "XREAD does not wait")
        leader.process.kill()
        with redis.Redis(port=port, socket_timeout=10, retry=None) as other:
            eventually(lambda: succeeds(lambda: other.set("k", 1), redis.RedisError), "SET fails")
        writer.xadd("events", {"number": 1}, id="1-1")
        with contextlib.suppress(ConnectionResetError):
            equal(reader.read_reply(), [[b"events", [[b"1-1", [b"number", b"1"]]]]])


@scenario(only_marline=True, counts_writes=True)
def rq_loses_no_job_when_a_node_is_killed(_server):
    with balanced_cluster() as (port, leader), rq_worker(port), redis.Redis(port=port) as client:
        queue = Queue(connection=client)
        check_jobs_survive(lambda *job: queue.enqueue("jobs.record", *job, retry=Retry(3)), leader, redis.RedisError)


@scenario(only_marline=True, counts_writes=True)
def bullmq_loses_no_job_when_a_node_is_killed(_server):
    with balanced_cluster() as (port, leader):
        run("node", PROGRAMS / "node/bullmq.mjs", port, leader.process.pid)


@scenario(only_marline=True)
def django_keeps_sessions_locks_and_messages_when_a_node_is_killed(_server):
    with balanced_cluster() as (port, leader):
        run(sys.executable, APPS / "django_site.py", port, leader.process.pid)


@scenario(only_marline=True)
def laravel_keeps_sessions_and_locks_when_a_node_is_killed(_server):
    with balanced_cluster() as (port, leader):
        run("php", APPS / "laravel.php", port, leader.process.pid)


@scenario(only_marline=True)
def express_and_redlock_keep_sessions_limits_and_locks_when_a_node_is_killed(_server):
    with balanced_cluster() as (port, leader):
        run("node", PROGRAMS / "node/web.mjs", port, leader.process.pid)


@scenario(only_marline=True)
def nextjs_keeps_its_cache_when_a_node_is_killed(_server):
    with balanced_cluster() as (port, leader):
        run("node", PROGRAMS / "nextjs/cache.mjs", port, leader.process.pid)


@scenario(only_marline=True)
def flask_limiter_and_redis_py_keep_limits_and_locks_when_a_node_is_killed(_server):
    with balanced_cluster() as (port, leader), limited_site(port) as site, redis.Redis(port=port) as client:
        with client.lock("lock", timeout=100) as lock:
            equal([site.get("/").status_code for _ in range(2)], [200, 200])
            leader.process.kill()
            check(lock.owned() and not client.lock("lock").acquire(blocking=False), "the lock is lost")
            equal([site.get("/").status_code for _ in range(2)], [200, 429])


@scenario(only_marline=True, counts_writes=True)
def sidekiq_loses_no_job_when_a_node_is_killed(tmp_path):
    executed, enqueued = tmp_path / "executed", tmp_path / "enqueued"

    def numbers(path):
        return {line.split()[0] for line in path.read_text().splitlines()} if path.exists() else set()
    with balanced_cluster() as (port, leader):
        url = f"redis://127.0.0.1:{port}"
        with worker("sidekiq", "-r", "./sidekiq_appends.rb", "-c", 2, REDIS_URL=url):
            with worker("ruby", "sidekiq_appends.rb", executed, enqueued, REDIS_URL=url):
                eventually(lambda: len(numbers(executed)) > KILLER, "no jobs run", 30)
                leader.process.kill()
                goal = len(numbers(enqueued)) + KILLER
                eventually(lambda: len(numbers(enqueued)) > goal, "no jobs are enqueued after the kill", 30)
            eventually(lambda: numbers(enqueued) <= numbers(executed), "jobs are missing", 40)
