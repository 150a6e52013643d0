-- The catalogs that have rows, as views of the lists in lists.rs. An empty line ends a view.
-- Names that begin with `pg_` are in pg_catalog, the others in information_schema. The only role is the user, with the
-- id 10. A view of marline_columns must not filter, sort or join by a property of a column, which may be pending.

pg_namespace AS SELECT oid::oid, name::name AS nspname, 10::oid AS nspowner, NULL::text[] AS nspacl
FROM (VALUES (11, 'pg_catalog'), (2200, 'public')) v(oid, name)

pg_database AS SELECT 1::oid AS oid, db AS datname, 10::oid AS datdba, 6 AS encoding, 'c'::"char" AS datlocprovider,
    false AS datistemplate, true AS datallowconn, -1 AS datconnlimit, 0::oid AS datfrozenxid, 0::oid AS datminmxid,
    1663::oid AS dattablespace, 'C.UTF-8' AS datcollate, 'C.UTF-8' AS datctype, NULL AS daticulocale,
    NULL AS datcollversion, NULL::text[] AS datacl
FROM marline_session

pg_tablespace AS SELECT 1663::oid AS oid, 'pg_default'::name AS spcname, 10::oid AS spcowner, NULL::text[] AS spcacl,
    NULL::text[] AS spcoptions

pg_roles AS SELECT login AS rolname, false AS rolsuper, true AS rolinherit, false AS rolcreaterole,
    false AS rolcreatedb, true AS rolcanlogin, false AS rolreplication, -1 AS rolconnlimit, '********' AS rolpassword,
    NULL::timestamptz AS rolvaliduntil, false AS rolbypassrls, NULL::text[] AS rolconfig, 10::oid AS oid
FROM marline_session

pg_user AS SELECT rolname AS usename, oid AS usesysid, rolcreatedb AS usecreatedb, rolsuper AS usesuper,
    rolreplication AS userepl, rolbypassrls AS usebypassrls, rolpassword AS passwd, rolvaliduntil AS valuntil,
    rolconfig AS useconfig
FROM pg_roles

pg_settings AS SELECT name, setting, NULL AS unit, NULL AS category, NULL AS short_desc, NULL AS extra_desc,
    'user' AS context, 'string' AS vartype, 'session' AS source, NULL AS min_val, NULL AS max_val,
    NULL::text[] AS enumvals, NULL AS boot_val, NULL AS reset_val, NULL AS sourcefile, NULL::int4 AS sourceline,
    false AS pending_restart
FROM marline_settings

pg_get_keywords AS SELECT word, 'R'::"char" AS catcode, false AS barelabel, 'reserved' AS catdesc,
    'requires AS' AS baredesc
FROM marline_keywords

pg_class AS SELECT oid, name AS relname, 2200::oid AS relnamespace, 0::oid AS reltype, 0::oid AS reloftype,
    10::oid AS relowner, 0::oid AS relam, 0::oid AS relfilenode, 0::oid AS reltablespace, 0 AS relpages,
    '-1'::float4 AS reltuples, 0 AS relallvisible, 0::oid AS reltoastrelid, false AS relhasindex, false AS relisshared,
    'p'::"char" AS relpersistence, kind AS relkind, NULL::int2 AS relnatts, 0::int2 AS relchecks, false AS relhasrules,
    false AS relhastriggers, false AS relhassubclass, false AS relrowsecurity, false AS relforcerowsecurity,
    true AS relispopulated, 'd'::"char" AS relreplident, false AS relispartition, 0::oid AS relrewrite,
    0::oid AS relfrozenxid, 0::oid AS relminmxid, ARRAY[login || '=r/' || login] AS relacl, NULL::text[] AS reloptions,
    NULL AS relpartbound
FROM marline_session, marline_tables

pg_attribute AS SELECT oid AS attrelid, name AS attname, type AS atttypid, -1 AS attstattarget, bytes AS attlen,
    number AS attnum, 0 AS attndims, -1 AS attcacheoff, modifier AS atttypmod, bytes IN (1, 2, 4, 8) AS attbyval,
    align AS attalign, storage AS attstorage, ''::"char" AS attcompression, is_required AS attnotnull,
    false AS atthasdef, false AS atthasmissing, ''::"char" AS attidentity, ''::"char" AS attgenerated,
    false AS attisdropped, true AS attislocal, 0 AS attinhcount, sorted AS attcollation, NULL::text[] AS attacl,
    NULL::text[] AS attoptions, NULL::text[] AS attfdwoptions, NULL::text[] AS attmissingval
FROM marline_columns

pg_type AS SELECT type AS oid, udt AS typname, 11::oid AS typnamespace, 10::oid AS typowner, bytes AS typlen,
    bytes IN (1, 2, 4, 8) AS typbyval, 'b'::"char" AS typtype, category AS typcategory,
    udt IN ('bool', 'text', 'oid', 'float8', 'timestamptz', 'interval') AS typispreferred, true AS typisdefined,
    ','::"char" AS typdelim, 0::oid AS typrelid, 0::regproc AS typsubscript, element AS typelem, list AS typarray,
    i AS typinput, o AS typoutput, r AS typreceive, s AS typsend, 0::regproc AS typmodin, 0::regproc AS typmodout,
    0::regproc AS typanalyze, align AS typalign, storage AS typstorage, false AS typnotnull, 0::oid AS typbasetype,
    -1 AS typtypmod, 0 AS typndims, sorted AS typcollation, NULL AS typdefaultbin, NULL AS typdefault,
    NULL::text[] AS typacl
FROM marline_types

pg_proc AS SELECT oid, name AS proname, 11::oid AS pronamespace, 10::oid AS proowner, 12::oid AS prolang,
    '1'::float4 AS procost, '0'::float4 AS prorows, 0::oid AS provariadic, 0::regproc AS prosupport,
    'f'::"char" AS prokind, false AS prosecdef, false AS proleakproof, true AS proisstrict, false AS proretset,
    'i'::"char" AS provolatile, 's'::"char" AS proparallel, NULL::int2 AS pronargs, 0::int2 AS pronargdefaults,
    NULL::oid AS prorettype, NULL::oid[] AS proargtypes, NULL::oid[] AS proallargtypes, NULL::"char"[] AS proargmodes,
    NULL::text[] AS proargnames, NULL AS proargdefaults, NULL::oid[] AS protrftypes, name::text AS prosrc,
    NULL AS probin, NULL AS prosqlbody, NULL::text[] AS proconfig, NULL::text[] AS proacl
FROM marline_functions

pg_collation AS SELECT oid::oid, name::name AS collname, 11::oid AS collnamespace, 10::oid AS collowner,
    provider::"char" AS collprovider, true AS collisdeterministic, -1 AS collencoding, locale AS collcollate,
    locale AS collctype, NULL AS colliculocale, NULL AS collversion
FROM (VALUES (100, 'default', 'd', NULL), (950, 'C', 'c', 'C')) v(oid, name, provider, locale)

pg_tables AS SELECT 'public'::name AS schemaname, name AS tablename, login AS tableowner, NULL::name AS tablespace,
    false AS hasindexes, false AS hasrules, false AS hastriggers, false AS rowsecurity
FROM marline_session, marline_tables WHERE kind = 'r'

pg_views AS SELECT 'public'::name AS schemaname, name AS viewname, login AS viewowner, query AS definition
FROM marline_session, marline_tables WHERE kind = 'v'

pg_stat_user_tables AS SELECT oid AS relid, 'public'::name AS schemaname, name AS relname, n AS seq_scan,
    n AS seq_tup_read, n AS idx_scan, n AS idx_tup_fetch, n AS n_tup_ins, n AS n_tup_upd, n AS n_tup_del,
    n AS n_tup_hot_upd, n AS n_live_tup, n AS n_dead_tup, n AS n_mod_since_analyze, n AS n_ins_since_vacuum,
    t AS last_vacuum, t AS last_autovacuum, t AS last_analyze, t AS last_autoanalyze, n AS vacuum_count,
    n AS autovacuum_count, n AS analyze_count, n AS autoanalyze_count
FROM (VALUES (NULL::int8, NULL::timestamptz)) unknown(n, t), marline_tables WHERE kind = 'r'

information_schema_catalog_name AS SELECT db AS catalog_name FROM marline_session

character_sets AS SELECT NULL::name AS character_set_catalog, NULL::name AS character_set_schema,
    'UTF8'::name AS character_set_name, 'UCS'::name AS character_repertoire, 'UTF8'::name AS form_of_use,
    db AS default_collate_catalog, NULL::name AS default_collate_schema, NULL::name AS default_collate_name
FROM marline_session

schemata AS SELECT db AS catalog_name, nspname AS schema_name, login AS schema_owner,
    NULL::name AS default_character_set_catalog, NULL::name AS default_character_set_schema,
    NULL::name AS default_character_set_name, NULL::varchar AS sql_path
FROM marline_session, pg_namespace

tables AS SELECT db AS table_catalog, 'public'::name AS table_schema, name AS table_name,
    CASE kind WHEN 'v' THEN 'VIEW' ELSE 'BASE TABLE' END::varchar AS table_type,
    NULL::name AS self_referencing_column_name, NULL::varchar AS reference_generation,
    NULL::name AS user_defined_type_catalog, NULL::name AS user_defined_type_schema,
    NULL::name AS user_defined_type_name, 'NO'::varchar AS is_insertable_into, 'NO'::varchar AS is_typed,
    NULL::varchar AS commit_action
FROM marline_session, marline_tables

views AS SELECT db AS table_catalog, 'public'::name AS table_schema, name AS table_name,
    query::varchar AS view_definition, 'NONE'::varchar AS check_option, no AS is_updatable, no AS is_insertable_into,
    no AS is_trigger_updatable, no AS is_trigger_deletable, no AS is_trigger_insertable_into
FROM (VALUES ('NO'::varchar)) v(no), marline_session, marline_tables WHERE kind = 'v'

table_privileges AS SELECT login AS grantor, login AS grantee, db AS table_catalog, 'public'::name AS table_schema,
    name AS table_name, 'SELECT'::varchar AS privilege_type, 'NO'::varchar AS is_grantable,
    'YES'::varchar AS with_hierarchy
FROM marline_session, marline_tables

role_table_grants AS SELECT * FROM information_schema.table_privileges

columns AS SELECT db AS table_catalog, 'public'::name AS table_schema, owner AS table_name, name AS column_name,
    number::int4 AS ordinal_position, t AS column_default,
    CASE WHEN is_required THEN 'NO' ELSE 'YES' END::varchar AS is_nullable,
    CASE WHEN udt LIKE '\_%' THEN 'ARRAY' ELSE format_type(type, NULL) END::varchar AS data_type,
    NULL::int4 AS character_maximum_length,
    CASE WHEN udt IN ('text', 'varchar') THEN 1073741824 END AS character_octet_length,
    CASE udt WHEN 'int2' THEN 16 WHEN 'int4' THEN 32 WHEN 'int8' THEN 64 WHEN 'float4' THEN 24 WHEN 'float8' THEN 53
        WHEN 'numeric' THEN digits END AS numeric_precision,
    CASE WHEN udt IN ('int2', 'int4', 'int8', 'float4', 'float8') THEN 2 WHEN udt = 'numeric' THEN 10
        END AS numeric_precision_radix,
    CASE WHEN udt IN ('int2', 'int4', 'int8') THEN 0 WHEN udt = 'numeric' THEN scale END AS numeric_scale,
    CASE WHEN udt = 'date' THEN 0 WHEN udt IN ('time', 'timestamp', 'timestamptz', 'interval') THEN 6
        END AS datetime_precision,
    t AS interval_type, NULL::int4 AS interval_precision, n AS character_set_catalog, n AS character_set_schema,
    n AS character_set_name, n AS collation_catalog, n AS collation_schema, n AS collation_name, n AS domain_catalog,
    n AS domain_schema, n AS domain_name, db AS udt_catalog, 'pg_catalog'::name AS udt_schema, udt AS udt_name,
    n AS scope_catalog, n AS scope_schema, n AS scope_name, NULL::int4 AS maximum_cardinality,
    number::name AS dtd_identifier, no AS is_self_referencing, no AS is_identity, t AS identity_generation,
    t AS identity_start, t AS identity_increment, t AS identity_maximum, t AS identity_minimum, no AS identity_cycle,
    'NEVER'::varchar AS is_generated, t AS generation_expression, no AS is_updatable
FROM (VALUES (NULL::name, NULL::varchar, 'NO'::varchar)) v(n, t, no), marline_session, marline_columns
