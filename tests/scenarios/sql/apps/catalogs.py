"""Prints what Python's drivers read from the catalog. Argument: the port."""

import asyncio
import sys

import asyncpg
import pandas
import psycopg
import sqlalchemy
from adbc_driver_postgresql import dbapi

URL = f"postgresql://default@127.0.0.1:{sys.argv[1]}/0"
NAMES = ("customers", "orders", "paid")


def with_sqlalchemy():
    engine = sqlalchemy.create_engine(URL.replace(":", "+psycopg:", 1))
    inspector, tables = sqlalchemy.inspect(engine), sqlalchemy.MetaData()
    print(inspector.default_schema_name, inspector.get_view_names(), inspector.has_table("missing"))
    print(inspector.get_enums(), inspector.get_domains(), inspector.get_sequence_names())
    print("status = 'paid'" in inspector.get_view_definition("paid"))
    tables.reflect(engine, views=True)
    for name in NAMES:
        print(repr(tables.tables[name]), inspector.get_indexes(name), inspector.get_pk_constraint(name))
        print(inspector.get_foreign_keys(name), inspector.get_unique_constraints(name), inspector.get_columns(name))
    frame = pandas.read_sql_table("orders", engine, index_col="id").sort_index()
    print(frame.dtypes, frame.to_csv())


def with_psycopg():
    with psycopg.connect(URL) as client:
        for name in ("integer", "timestamptz", "jsonb", "missing"):
            info = psycopg.types.TypeInfo.fetch(client, name)
            print(info and (info.name, info.oid, info.array_oid, info.regtype, info.delimiter))


def with_adbc():
    with dbapi.connect(URL) as client:
        for name in NAMES:
            print(client.adbc_get_table_schema(name))
            objects = client.adbc_get_objects(catalog_filter="0", db_schema_filter="public", table_name_filter=name)
            print(objects.read_all().to_pylist())


async def with_asyncpg():
    async with asyncpg.create_pool(URL, min_size=1, max_size=1) as pool:
        # Each new type of array makes asyncpg read the catalog.
        print(await pool.fetchval("SELECT $1::int8[]", [1, None]), await pool.fetchval("SELECT $1::bool[]", [True]))
        print(await pool.fetch("SELECT typname, typtype, typlen, oid FROM pg_type WHERE oid = $1", 20))
        print(await pool.fetch("SELECT typname FROM pg_type WHERE oid = ANY($1) ORDER BY 1 LIMIT $2", [20, 25], 5))
        print(await pool.fetchval("SELECT current_setting($1)", "server_encoding"))


with_sqlalchemy()
with_psycopg()
with_adbc()
asyncio.run(with_asyncpg())
