"""Uses a Python client of PostgreSQL, and prints what it gets: clients.py CLIENT PORT."""

import asyncio
import datetime as dt
import decimal
import io
import sys

URL = f"postgresql://default@127.0.0.1:{sys.argv[2]}/0"
ORDERS = "SELECT * FROM orders WHERE id BETWEEN 11 AND 19 ORDER BY id"
JULY = dt.datetime(2026, 7, 1, tzinfo=dt.UTC)


async def use_pool():
    import asyncpg

    async with asyncpg.create_pool(URL, min_size=1, max_size=3) as pool:
        print(await asyncio.gather(*(pool.fetchval("SELECT $1::int + 1", it) for it in range(6))))
        for query, *values in [
            (ORDERS,),
            ("SELECT id FROM orders WHERE placed >= $1 AND total > $2 ORDER BY 1 LIMIT $3", JULY, 99.5, 3),
            ("SELECT id FROM orders WHERE id = ANY($1) AND status = ANY($2) ORDER BY 1", [1, 2, 3], ["paid", "a,b"]),
            ("SELECT total * $1 AS t FROM orders WHERE day = $2", decimal.Decimal("1.19"), JULY.date()),
            ("SELECT max(CASE WHEN age > 60 THEN $1 ELSE age END) AS m FROM customers WHERE active = $2", 8, True),
            ("SELECT count(*) AS n FROM orders WHERE shipped - placed > $1", dt.timedelta(hours=36)),
            ("SELECT left(name, $1) AS a, coalesce(age, $2) AS b FROM customers WHERE name LIKE $3", 3, 0, "G%"),
            ("SELECT $1::text AS a, $2::float8 AS b, $3::timestamptz AS c, $4::date AS d", "x", 0.5, JULY, None),
        ]:
            print(await pool.fetch(query, *values))
        async with pool.acquire() as client, client.transaction(readonly=True):
            print([it["id"] async for it in client.cursor("SELECT id FROM items ORDER BY id", prefetch=7)])
            cursor = await client.cursor("SELECT id FROM items WHERE id > $1 ORDER BY id", 2)
            print(await cursor.forward(5), await cursor.fetch(2))
            copy = io.BytesIO()
            print(await client.copy_from_query(ORDERS, output=copy, format="csv", header=True), copy.getvalue())
        async with pool.acquire() as client:
            # The driver prepares its cached statement again after the type has changed.
            for value in ("1", "'one'::text"):
                await client.execute(f"DROP VIEW IF EXISTS latest; CREATE VIEW latest AS SELECT {value} AS a")
                print(await client.fetch("SELECT a FROM latest"))


def with_asyncpg():
    asyncio.run(use_pool())


async def use_strings():
    import asyncpg

    async with asyncpg.create_pool(f"{URL}?sql_dialect=datafusion", min_size=1, max_size=1) as pool:

        async def ids(query, *values):
            return [it[0] for it in await pool.fetch(f"SELECT id FROM {query}", *values)]

        print(*[await pool.fetchval("SELECT $1::int + 1", it) for it in (5, "5")])
        print(*[await ids("customers WHERE age > $1 ORDER BY 1 LIMIT $2", it, 2) for it in (40.5, "40")])
        capped = "SELECT max(CASE WHEN age > 60 THEN $1 ELSE age END) FROM customers"
        print(*[await pool.fetchval(capped, it) for it in (70, "70")])
        print(
            await ids("orders WHERE day = $1", "2026-07-01"), await ids("customers WHERE active = $1 ORDER BY 1", "f")
        )
        print(await ids("customers WHERE id = ANY($1) ORDER BY 1", [1, 2]))


def with_asyncpg_strings():
    asyncio.run(use_strings())


def with_psycopg():
    import psycopg

    with psycopg.connect(URL, gssencmode="disable") as client:
        for place in ("%s", "%t", "%b"):
            for column, values in [("id", [1, 70000, None]), ("status", ["new", 'a"\\']), ("day", [JULY.date()])]:
                query = f"SELECT id FROM orders WHERE {column} = ANY({place}) ORDER BY id"
                print(client.execute(query, [values]).fetchall(), client.execute(query, [[]]).fetchall())
        for is_binary in (False, True):
            with client.cursor("the orders", binary=is_binary) as cursor:
                cursor.itersize = 4
                cursor.execute("SELECT id, total, placed FROM orders WHERE id > %s ORDER BY id", [20])
                print([it.name for it in cursor.description], cursor.fetchone(), cursor.fetchmany(2))
                cursor.scroll(3)
                print(list(cursor), cursor.fetchall())
        with client.cursor("held", withhold=True) as cursor:
            cursor.execute("SELECT id FROM paid ORDER BY id")
            client.commit()
            print(cursor.fetchall())
        with client.cursor().copy(f"COPY ({ORDERS}) TO STDOUT") as copy:
            print(list(copy.rows()))
        client.execute("SET TIME ZONE 'America/New_York'")
        print(client.execute(ORDERS).fetchall())
        client.rollback()
        print(client.info.timezone)


def with_sqlalchemy():
    import pandas
    import sqlalchemy

    engine = sqlalchemy.create_engine(URL.replace(":", "+psycopg:", 1))
    inspector, tables = sqlalchemy.inspect(engine), sqlalchemy.MetaData()
    print("public" in inspector.get_schema_names(), inspector.get_view_names(), inspector.has_table("missing"))
    tables.reflect(engine, views=True)
    for name in ("customers", "orders", "paid"):
        print(repr(tables.tables[name]), inspector.get_indexes(name), inspector.get_pk_constraint(name))
    orders = tables.tables["orders"]
    query = sqlalchemy.select(orders.c.status, sqlalchemy.func.sum(orders.c.total)).where(orders.c.placed >= JULY)
    for frame in (
        pandas.read_sql(query.group_by(orders.c.status).order_by(orders.c.status).limit(3), engine),
        pandas.read_sql_table("orders", engine, index_col="id").sort_index(),
    ):
        print(frame.dtypes, frame.to_csv())


def with_adbc():
    from adbc_driver_postgresql import dbapi

    with dbapi.connect(URL) as client, client.cursor() as cursor:
        cursor.execute(ORDERS)
        print(cursor.fetch_arrow_table())
        cursor.execute("SELECT name FROM customers WHERE age > $1 AND city = $2 ORDER BY 1", (30, "Berlin"))
        print(cursor.fetchall(), client.adbc_get_table_schema("orders"))
        objects = client.adbc_get_objects(catalog_filter="0", db_schema_filter="public", table_name_filter="items")
        print(objects.read_all().to_pylist())


def with_connectorx():
    import connectorx

    for protocol in ("binary", "cursor", "csv"):
        print(connectorx.read_sql(URL, ORDERS, protocol=protocol).to_csv())
    parts = connectorx.read_sql(URL, "SELECT * FROM items", partition_on="id", partition_num=3)
    print(parts.dtypes, parts.sort_values("id").to_csv(index=False))


globals()[f"with_{sys.argv[1]}"]()
