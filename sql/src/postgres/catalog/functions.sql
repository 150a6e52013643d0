-- PostgreSQL's system functions: names, and their expression. An empty line ends a definition.
-- The arguments are `first`, `second`, `third` and `last`. Those that a call lacks are NULL.

version AS (SELECT 'PostgreSQL ' || release || ' (Marline)' FROM marline_session)

current_database current_catalog AS (SELECT db FROM marline_session)

current_user current_role session_user user AS (SELECT login FROM marline_session)

current_schema AS 'public'::name

current_schemas AS CASE WHEN first THEN '{pg_catalog,public}'::name[] ELSE '{public}' END

pg_get_userbyid AS (SELECT rolname FROM pg_roles WHERE oid = first::oid)

pg_get_viewdef AS (SELECT query FROM marline_tables WHERE oid = first::regclass)

pg_table_is_visible pg_type_is_visible pg_function_is_visible pg_collation_is_visible pg_opclass_is_visible
pg_operator_is_visible AS CASE WHEN first IS NOT NULL THEN true END

pg_is_in_recovery pg_is_other_temp_schema pg_relation_is_publishable AS false

-- A session has no process of its own. Superset calls this function before each query in SQL Lab.

pg_backend_pid AS NULL::int4

pg_my_temp_schema AS 0::oid

pg_encoding_to_char AS CASE first::int4 WHEN 6 THEN 'UTF8'::name ELSE '' END

pg_client_encoding getdatabaseencoding AS 'UTF8'::name

-- A user may read all tables and change none. The permissions of other users are unknown.

has_table_privilege has_any_column_privilege has_schema_privilege has_database_privilege has_type_privilege
    AS CASE WHEN third IS NULL OR first::text IN (current_user, '10') THEN last::text ~* 'select|usage|connect' END

has_column_privilege AS CASE WHEN third::text = last::text OR first::text IN (current_user, '10')
    THEN last::text ~* 'select' END

pg_has_role AS second::text IN (current_user, '10') OR third IS NULL AND first::text IN (current_user, '10')

-- There are no comments, defaults, constraints, indexes, sequences, triggers or stored functions.

obj_description col_description shobj_description pg_get_expr pg_get_constraintdef pg_get_indexdef pg_get_partkeydef
pg_get_ruledef pg_get_triggerdef pg_get_serial_sequence pg_get_statisticsobjdef_columns pg_get_functiondef
pg_get_function_sqlbody pg_get_function_result pg_get_function_arguments pg_get_function_identity_arguments
    AS NULL::text

-- There are no advisory locks, and a tablespace has no directory.

pg_advisory_unlock_all pg_tablespace_location AS ''::text

-- Sizes are unknown: they would need a scan, and would count keys that the user may not read.

pg_database_size pg_indexes_size pg_relation_size pg_table_size pg_tablespace_size pg_total_relation_size
    AS NULL::int8

pg_size_pretty AS (
    SELECT (first::int8 + CASE WHEN first::int8 < 0 THEN -size ELSE size END / 2) / size || ' ' || unit
    FROM (VALUES (1, 'bytes'), (1024, 'kB'), (1048576, 'MB'), (1073741824, 'GB'), (1099511627776, 'TB')) v(size, unit)
    WHERE abs(first::int8) + size / 2 < size * 10240 OR unit = 'TB' ORDER BY size LIMIT 1)

array_lower AS CASE WHEN array_length(first) > 0 AND second = 1 THEN 1 END

array_upper AS CASE WHEN array_length(first) > 0 AND second = 1 THEN array_length(first)::int4 END
