"""Connections of psycopg to the port for PostgreSQL's protocol."""

from support.harness import contains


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
