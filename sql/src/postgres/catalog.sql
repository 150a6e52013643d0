-- The catalogs of PostgreSQL, as views of the lists `marline_…` that catalog.rs adds. An empty line ends a view.

pg_namespace AS SELECT *, 10 AS nspowner FROM (VALUES (11, 'pg_catalog'), (2200, 'public')) v(oid, nspname)

pg_database AS SELECT 1 AS oid, name AS datname, true AS datallowconn, false AS datistemplate FROM marline_database

pg_class AS SELECT oid, name AS relname, kind AS relkind, 2200 AS relnamespace, 10 AS relowner, 0 AS relam,
    0 AS relchecks, 0 AS reltablespace, 0 AS reloftype, 0 AS reltoastrelid, 'p' AS relpersistence, 'd' AS relreplident,
    false AS relhasindex, false AS relhasrules, false AS relhastriggers, false AS relrowsecurity,
    false AS relforcerowsecurity, false AS relispartition
FROM marline_tables

pg_attribute AS SELECT c.oid AS attrelid, c.name AS attname, c.type AS atttypid, c.number AS attnum, t.bytes AS attlen,
    -1 AS atttypmod, false AS attnotnull, false AS atthasdef, false AS attisdropped, '' AS attidentity,
    '' AS attgenerated, 0 AS attcollation
FROM marline_columns c JOIN marline_types t ON t.oid = c.type

pg_type AS SELECT oid, name AS typname, bytes AS typlen, 11 AS typnamespace, 'b' AS typtype, false AS typnotnull,
    -1 AS typtypmod, 0 AS typbasetype, 0 AS typarray, 0 AS typelem, 0 AS typrelid, 0 AS typcollation, ',' AS typdelim
FROM marline_types

pg_tables AS SELECT 'public' AS schemaname, name AS tablename FROM marline_tables WHERE kind = 'r'

pg_views AS SELECT 'public' AS schemaname, name AS viewname FROM marline_tables WHERE kind = 'v'

pg_am AS SELECT 0 AS oid, '' AS amname WHERE false

pg_attrdef AS SELECT 0 AS adrelid, 0 AS adnum, '' AS adbin WHERE false

pg_description AS SELECT 0 AS objoid, 0 AS classoid, 0 AS objsubid, '' AS description WHERE false

schemata AS SELECT name AS catalog_name, nspname AS schema_name FROM marline_database, pg_namespace

tables AS SELECT d.name AS table_catalog, 'public' AS table_schema, t.name AS table_name,
    CASE kind WHEN 'v' THEN 'VIEW' ELSE 'BASE TABLE' END AS table_type
FROM marline_database d, marline_tables t

columns AS SELECT d.name AS table_catalog, 'public' AS table_schema, r.name AS table_name, c.name AS column_name,
    c.number AS ordinal_position, NULL::TEXT AS column_default, 'YES' AS is_nullable, t.title AS data_type,
    t.name AS udt_name
FROM marline_database d, marline_tables r JOIN marline_columns c ON c.oid = r.oid JOIN marline_types t ON t.oid = c.type
