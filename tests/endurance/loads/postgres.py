"""A session of PostgreSQL's protocol with the first node. It may begin again only if that node is stopped."""

import time

import psycopg

from endurance.client import STALL_SECONDS, expect
from endurance.faults import Failure
from endurance.loads import Load, sql
from support.postgres import connect

# After a start, a node may take this long to accept sessions.
START_SECONDS = 15


def open_session(site, login):
    user, password = login
    tls = {"sslmode": "verify-full", "sslrootcert": str(site.authority)}
    return connect(site.nodes[0], user=user, password=password, connect_timeout=STALL_SECONDS, **tls)


class Postgres(Load):
    seconds = 3

    def prepare(self):
        self.session, self.pid, self.new_since, self.answered = None, None, 0, None

    def step(self):
        node, start = self.site.nodes[0], time.monotonic()
        if node.pid() != self.pid:
            self.finish()
            self.pid, self.new_since = node.pid(), start
        try:
            self.session = self.session or open_session(self.site, self.login)
            rows = self.session.execute(sql.QUERY).fetchall()
        except psycopg.Error as error:
            is_starting = not self.session and start - self.new_since < START_SECONDS
            is_lost = not self.session or self.session.broken
            if is_lost:
                self.finish()
            if is_starting or not node.is_watched or node.pid() != self.pid:
                return
            if is_lost:
                # An idle session notices its end only with the next query.
                answered, self.answered = self.answered, None
                raise Failure("disconnect", str(error), since=answered) from None
            raise Failure(f"error {error.sqlstate}", str(error)) from None
        self.answered = self.site.journal.now()
        expect([list(map(int, row)) for row in rows], [sql.RESULT], sql.QUERY)
        if (seconds := time.monotonic() - start) > STALL_SECONDS:
            raise Failure("stall", f"the reply took {seconds:.0f} s")

    def log_in(self, login):
        """The protocol has no second login, so the next step opens a new session."""
        self.finish()

    def finish(self):
        if self.session:
            self.session.close()
        self.session = None
