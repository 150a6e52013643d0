"""Connections of psycopg to the port for PostgreSQL's protocol, and a real PostgreSQL with the same tables."""

import contextlib
import types

from support.analyst_queries import TABLES
from support.harness import contains
from support.live_data import postgresql
from support.server import free_port
from support.sql import ask, sql_cluster

VIEW = "CREATE VIEW paid AS SELECT id, total FROM orders WHERE status = 'paid'"


def connect(node, **options):
    import psycopg  # scripts/test collects this module without having it

    usual = {
        "host": node.host,
        "port": node.postgres_port,
        "user": "default",
        "autocommit": True,
        "gssencmode": "disable",
    }
    return psycopg.connect(**{**usual, **options})


def outcome(action, *arguments, **options):
    """The error of a call with its SQLSTATE; empty if it succeeds."""
    import psycopg

    try:
        action(*arguments, **options).close()
    except psycopg.Error as error:
        return f"{error.sqlstate} {error}"
    return ""


def is_refused(part, action, *arguments, **options):
    contains(outcome(action, *arguments, **options), part)


def column_names(declaration):
    return [it.split()[0] for it in declaration.split(", ")]


def add_tables(node):
    """Stores the analysts' tables as hashes, and declares them."""
    with node.connect() as client:
        for name, (declaration, rows) in TABLES.items():
            for row in rows:
                pairs = [it for it in zip(column_names(declaration), row, strict=True) if it[1]]
                client.call("HSET", f"{name}:{row[0]}", *(word for it in pairs for word in it))
            ask(node, f"CREATE TABLE {name} ({declaration}) LOCATION 'hash:{name}:*'")
    ask(node, VIEW)


@contextlib.contextmanager
def real_postgresql(*settings):
    """A server with the analysts' tables, and with Marline's names of the user and the database."""
    peer = types.SimpleNamespace(host="127.0.0.1", postgres_port=free_port())
    with postgresql(settings=["timezone=UTC", *settings], port=peer.postgres_port):
        with connect(peer, user="test", dbname="postgres") as client:
            client.execute('CREATE USER "default" SUPERUSER')
            client.execute("""CREATE DATABASE "0" TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C.UTF-8'""")
        with connect(peer, dbname="0") as client:
            for name, (declaration, rows) in TABLES.items():
                client.execute(f"CREATE TABLE {name} (key TEXT, {declaration})")
                insert = f"INSERT INTO {name} VALUES (%s{', %s' * len(rows[0])})"
                client.cursor().executemany(insert, [(f"{name}:{it[0]}", *it) for it in rows])
            client.execute(VIEW)
        yield peer


@contextlib.contextmanager
def beside_postgresql(home, nodes=1):
    """A node of Marline and a PostgreSQL server, both with the analysts' tables."""
    with sql_cluster(home, nodes, nodes, has_postgres=True) as cluster, real_postgresql() as peer:
        add_tables(cluster.nodes[-1])
        yield cluster.nodes[-1], peer
