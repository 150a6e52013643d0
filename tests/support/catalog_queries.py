"""Queries of the catalog with the same result in Marline and PostgreSQL, for the tables of support/postgres.py.

Those of Grafana, Metabase and DBeaver use the catalogs, functions and syntax that the sources of these tools use.
"""

OURS = "('customers', 'orders', 'paid')"
ORDERS = "'public.orders'::regclass"
ON_PATH = """quote_ident(table_schema) IN (
    SELECT CASE WHEN trim(path[at]) = '"$user"' THEN user ELSE trim(path[at]) END
    FROM string_to_array(current_setting('search_path'), ',') path,
        generate_series(array_lower(path, 1), array_upper(path, 1)) AS at)"""

GRAFANA = [
    "SELECT current_setting('server_version_num')::int / 10000 AS major",
    "SELECT extversion FROM pg_extension WHERE extname = 'timescaledb'",
    "SELECT schema_name FROM information_schema.schemata WHERE schema_name !~ '^(pg_|information)' ORDER BY 1",
    f"""SELECT CASE WHEN {ON_PATH} THEN quote_ident(table_name) ELSE table_schema || '.' || table_name END AS "table"
        FROM information_schema.tables WHERE table_name IN {OURS} ORDER BY CASE WHEN {ON_PATH} THEN 0 ELSE 1 END, 1""",
    *(
        f"""SELECT quote_ident(column_name) AS "column", data_type AS "type" FROM information_schema.columns
            WHERE CASE WHEN array_length(parse_ident('{name}'), 1) = 1 THEN table_name = '{name}' AND {ON_PATH}
                ELSE table_schema = (parse_ident('{name}'))[1] AND table_name = (parse_ident('{name}'))[2] END
            ORDER BY ordinal_position"""
        for name in ("orders", "public.customers")
    ),
    """SELECT (floor(extract(epoch FROM placed) / 86400) * 86400)::int8 AS "time", sum(total) AS total FROM orders
        WHERE placed BETWEEN '2026-01-01T00:00:00Z' AND '2026-02-01T10:00:00.123Z' GROUP BY 1 ORDER BY 1""",
]

METABASE = [
    f"""SELECT "n"."nspname" AS "schema", "c"."relname" AS "name", "d"."description",
            CASE "c"."relkind" WHEN 'v' THEN 'VIEW' WHEN 'r' THEN 'TABLE' ELSE NULL END AS "type",
            NULLIF("s"."n_dead_tup", 0) AS "dead"
        FROM "pg_catalog"."pg_class" AS "c" INNER JOIN "pg_catalog"."pg_namespace" AS "n" ON c.relnamespace = n.oid
        LEFT JOIN "pg_stat_user_tables" AS "s" ON (s.schemaname = n.nspname) AND (s.relname = c.relname)
        LEFT JOIN "pg_description" AS "d" ON d.objoid = c.oid AND d.classoid = 'pg_class'::regclass
        WHERE n.nspname !~ '^pg_' AND c.relname IN {OURS} ORDER BY "type" ASC, "name" ASC""",
    f"""WITH readable AS (
            SELECT NULL AS role, name AS table,
                has_any_column_privilege(current_user, '"' || owner || '"."' || name || '"', 'select') AS select
            FROM (SELECT schemaname AS owner, tablename AS name FROM pg_tables
                UNION SELECT schemaname, viewname FROM pg_views UNION SELECT schemaname, matviewname FROM pg_matviews) t
            WHERE name IN {OURS} AND pg_catalog.has_schema_privilege(current_user, owner, 'usage'))
        SELECT r.* FROM readable r ORDER BY 2""",
    f"""SELECT c.table_name, c.ordinal_position - 1 AS position, c.column_name, format('%s', c.udt_name) AS type,
            k.column_name IS NOT NULL AS "pk?", c.is_generated = 'ALWAYS' AS generated,
            col_description(CAST(CAST(format('%I.%I', CAST(c.table_schema AS TEXT), CAST(c.table_name AS TEXT))
                AS REGCLASS) AS OID), c.ordinal_position) AS comment,
            (column_default IS NULL OR lower(column_default) = 'null') AND is_nullable = 'NO' AS required
        FROM information_schema.columns c LEFT JOIN (
            SELECT u.table_name, u.column_name FROM information_schema.table_constraints t
            JOIN information_schema.key_column_usage u ON u.constraint_name = t.constraint_name
            WHERE t.constraint_type = 'PRIMARY KEY') k ON k.table_name = c.table_name AND k.column_name = c.column_name
        WHERE c.udt_schema IN ('public', 'pg_catalog') AND c.table_name IN {OURS}
        UNION ALL SELECT relname, attnum - 1, attname, typname, false, false, col_description(m.oid, attnum), false
        FROM pg_class m JOIN pg_attribute ON attrelid = m.oid JOIN pg_type t ON t.oid = atttypid WHERE relkind = 'm'
        ORDER BY 1, 2""",
    'SELECT TRUE AS "_" FROM "public"."orders" WHERE 1 <> 1 LIMIT 0',
    'SELECT "public"."paid"."id" AS "id" FROM "public"."paid" ORDER BY "public"."paid"."id" ASC LIMIT 2',
    "SELECT typname FROM pg_type WHERE oid IN (SELECT DISTINCT enumtypid FROM pg_enum)",
    """SELECT t.relname, a.attname FROM pg_constraint k JOIN pg_class t ON t.oid = k.conrelid
        JOIN pg_attribute a ON a.attrelid = t.oid WHERE k.contype = 'f'::char AND a.attnum = ANY(k.conkey)""",
]

DBEAVER = [
    "SELECT current_schema(), session_user, current_database(), left(version(), 13) AS product",
    "SELECT name, setting FROM pg_catalog.pg_settings WHERE name = 'standard_conforming_strings'",
    "SELECT datname, encoding, datistemplate FROM (SELECT db.* FROM pg_database db WHERE datname = '0') d",
    "SELECT count(*) > 50 AS many, string_agg(word, ',') LIKE '%select%' AS found FROM pg_catalog.pg_get_keywords()",
    f"""SELECT c.relname, c.relkind, c.relispartition, d.description, pg_get_expr(c.relpartbound, c.oid) AS bound,
            pg_catalog.pg_get_partkeydef(c.oid) AS key
        FROM pg_class c LEFT OUTER JOIN pg_description d ON d.objoid = c.oid AND d.objsubid = 0
        WHERE c.relnamespace = 2200 AND c.relkind NOT IN ('i', 'I', 'c') AND relname IN {OURS} ORDER BY 1""",
    f"""SELECT attname, attnum, attlen, atttypid, atttypmod, attalign, attstorage, attbyval, attcollation, dep.objid,
            pg_get_expr(def.adbin, def.adrelid, true) AS fallback
        FROM pg_attribute a INNER JOIN pg_class c ON (c.oid = a.attrelid)
        LEFT OUTER JOIN pg_attrdef def ON (def.adrelid = a.attrelid AND def.adnum = a.attnum)
        LEFT OUTER JOIN pg_depend dep ON dep.refobjid = a.attrelid AND dep.refobjsubid = a.attnum AND dep.deptype = 'i'
        WHERE NOT a.attisdropped AND a.attnum > 0 AND c.oid = {ORDERS} ORDER BY a.attnum""",
    """SELECT t.oid, t.typname, t.typlen, t.typcategory, t.typalign, t.typstorage, t.typinput::text, e.typname,
            format_type(nullif(t.typbasetype, 0), t.typtypmod) AS base, format_type(t.oid, NULL)
        FROM pg_type t LEFT OUTER JOIN pg_type e ON e.oid = t.typelem LEFT OUTER JOIN pg_class c ON c.oid = t.typrelid
        WHERE (c.relkind IS NULL OR c.relkind = 'c')
            AND coalesce(e.typname, t.typname) IN ('bool', 'int4', 'int8', 'text', 'uuid', 'numeric', 'timestamptz')
        ORDER BY 1""",
    f"""SELECT i.*, pg_relation_size(i.indexrelid) AS size, pg_stat_get_numscans(i.indexrelid) AS scans
        FROM pg_index i INNER JOIN pg_class c ON c.oid = i.indexrelid WHERE i.indrelid = {ORDERS}""",
    f"""SELECT k.oid, k.*, CASE WHEN contype = 'c' THEN "substring"(pg_get_constraintdef(k.oid), 7) END AS source
        FROM pg_constraint k WHERE conrelid = {ORDERS}""",
    "SELECT p.oid, p.* FROM pg_catalog.pg_proc p WHERE p.pronamespace = 'public'::regnamespace",
    "SELECT spcname, pg_tablespace_location(oid) AS place FROM pg_tablespace WHERE oid = 1663",
]

COLUMNS = "FROM information_schema.columns WHERE table_name = 'orders'"
OTHERS = [
    # Columns that are surveyed late, on either side of an outer join and in subqueries.
    f"""SELECT relname FROM pg_class c LEFT JOIN pg_attribute a ON attrelid = c.oid AND attname = 'total'
        WHERE relname IN {OURS} AND a.attrelid IS NULL""",
    f"""SELECT attname FROM pg_attribute LEFT JOIN pg_type t ON t.oid = atttypid AND typcategory = 'N'
        WHERE attrelid = {ORDERS} AND attnum > 0 AND t.oid IS NULL ORDER BY 1""",
    f"""SELECT attname FROM pg_attribute WHERE attrelid = {ORDERS}
        AND NOT EXISTS (SELECT 1 FROM pg_type WHERE oid = atttypid AND typlen > 0) ORDER BY 1""",
    f"""SELECT relname, ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0
        ORDER BY attnum DESC LIMIT 2 OFFSET 1)::text AS last FROM pg_class c WHERE relname IN {OURS} ORDER BY 1""",
    "SELECT table_name FROM information_schema.columns WHERE column_name = 'total' ORDER BY 1",
    f"""SELECT column_name, numeric_precision, numeric_precision_radix, numeric_scale, datetime_precision,
        character_octet_length, is_nullable {COLUMNS} ORDER BY 2 DESC NULLS LAST, 1""",
    f"""SELECT data_type, count(*), sum(ordinal_position), min(column_name), count(DISTINCT udt_name),
            string_agg(column_name, '+' ORDER BY column_name DESC) FILTER (WHERE ordinal_position > 1)
        {COLUMNS} GROUP BY 1 HAVING max(ordinal_position) BETWEEN 2 AND 8 ORDER BY count(*) DESC, 1""",
    f"SELECT DISTINCT ON (data_type) data_type, column_name {COLUMNS} ORDER BY data_type, column_name DESC",
    f"""SELECT column_name, rank() OVER (ORDER BY udt_name), dense_rank() OVER (ORDER BY udt_name),
        row_number() OVER (PARTITION BY udt_name ORDER BY column_name) {COLUMNS} ORDER BY 1""",
    f"""SELECT column_name {COLUMNS}
        EXCEPT SELECT attname FROM pg_attribute WHERE attrelid = 'paid'::regclass ORDER BY 1""",
    f"SELECT count(*) {COLUMNS} AND numeric_scale NOT IN (1, NULL)",
    f"SELECT count(*) {COLUMNS} AND numeric_scale IS DISTINCT FROM 0 AND ordinal_position > 3",
    "SELECT count(*), max(indnatts), array_agg(indnatts) FROM pg_index WHERE indrelid = 'orders'::regclass",
    """WITH RECURSIVE chain(id, depth) AS (SELECT 'int8[]'::regtype::oid, 0
            UNION ALL SELECT typelem, depth + 1 FROM pg_type, chain WHERE oid = id AND typelem <> 0)
        SELECT id::regtype::text, depth FROM chain ORDER BY depth""",
    """SELECT s, n FROM unnest(current_schemas(true)) WITH ORDINALITY AS t(s, n)
        JOIN pg_namespace ON nspname = s ORDER BY 2""",
    """SELECT unnest('{a,b}'::text[]), generate_series(5, 1, -2), (information_schema._pg_expandarray('{7}'::int[])).x
        FROM pg_namespace WHERE nspname = 'public'""",
    "SELECT to_regclass('missing'), to_regtype('decimal(4, 1)')::text, pg_size_pretty(123456789::int8)",
    "SELECT version() IS NULL, current_user, current_user, upper(current_database())",
    # DataFusion computes these.
    f"SELECT column_name, lag(column_name) OVER (ORDER BY ordinal_position) {COLUMNS} ORDER BY 1",
    f"SELECT data_type, avg(ordinal_position)::float8 {COLUMNS} GROUP BY ROLLUP (data_type) ORDER BY 1",
    f"""SELECT format_type(atttypid, NULL), t.typname FROM pg_catalog.pg_type t
        RIGHT JOIN pg_attribute ON atttypid = t.oid
        WHERE attrelid = {ORDERS} AND attnum > 0 AND current_user = 'default' ORDER BY attnum""",
    # System functions beside keys.
    "SELECT current_user, id, pg_catalog.current_database(), current_schema FROM orders WHERE id = 1",
    """SELECT pg_catalog.count(*) AS n, pg_catalog.max(id)::pg_catalog.text AS most, 'pg_catalog.version()' AS text
        FROM orders WHERE version() LIKE 'PostgreSQL 15%' AND current_setting('TimeZone') = 'UTC'""",
]
