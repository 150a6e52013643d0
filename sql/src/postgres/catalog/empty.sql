-- The catalogs of objects that Marline does not have, with their columns in PostgreSQL 15.

pg_aggregate (aggfnoid regproc, aggkind "char", aggnumdirectargs int2, aggtransfn regproc, aggfinalfn regproc,
    aggcombinefn regproc, aggserialfn regproc, aggdeserialfn regproc, aggmtransfn regproc, aggminvtransfn regproc,
    aggmfinalfn regproc, aggfinalextra bool, aggmfinalextra bool, aggfinalmodify "char", aggmfinalmodify "char",
    aggsortop oid, aggtranstype oid, aggtransspace int4, aggmtranstype oid, aggmtransspace int4, agginitval text,
    aggminitval text)

pg_am (oid oid, amname name, amhandler regproc, amtype "char")

pg_attrdef (oid oid, adrelid oid, adnum int2, adbin text)

pg_auth_members (roleid oid, member oid, grantor oid, admin_option bool)

pg_available_extensions (name name, default_version text, installed_version text, comment text)

pg_constraint (oid oid, conname name, connamespace oid, contype "char", condeferrable bool, condeferred bool,
    convalidated bool, conrelid oid, contypid oid, conindid oid, conparentid oid, confrelid oid, confupdtype "char",
    confdeltype "char", confmatchtype "char", conislocal bool, coninhcount int4, connoinherit bool, conkey int2[],
    confkey int2[], conpfeqop oid[], conppeqop oid[], conffeqop oid[], confdelsetcols int2[], conexclop oid[],
    conbin text)

pg_default_acl (oid oid, defaclrole oid, defaclnamespace oid, defaclobjtype "char", defaclacl text[])

pg_depend (classid oid, objid oid, objsubid int4, refclassid oid, refobjid oid, refobjsubid int4, deptype "char")

pg_description (objoid oid, classoid oid, objsubid int4, description text)

pg_enum (oid oid, enumtypid oid, enumsortorder float4, enumlabel name)

pg_event_trigger (oid oid, evtname name, evtevent name, evtowner oid, evtfoid oid, evtenabled "char", evttags text[])

pg_extension (oid oid, extname name, extowner oid, extnamespace oid, extrelocatable bool, extversion text,
    extconfig oid[], extcondition text[])

pg_foreign_data_wrapper (oid oid, fdwname name, fdwowner oid, fdwhandler oid, fdwvalidator oid, fdwacl text[],
    fdwoptions text[])

pg_foreign_server (oid oid, srvname name, srvowner oid, srvfdw oid, srvtype text, srvversion text, srvacl text[],
    srvoptions text[])

pg_foreign_table (ftrelid oid, ftserver oid, ftoptions text[])

pg_index (indexrelid oid, indrelid oid, indnatts int2, indnkeyatts int2, indisunique bool, indnullsnotdistinct bool,
    indisprimary bool, indisexclusion bool, indimmediate bool, indisclustered bool, indisvalid bool, indcheckxmin bool,
    indisready bool, indislive bool, indisreplident bool, indkey int2[], indcollation oid[], indclass oid[],
    indoption int2[], indexprs text, indpred text)

pg_indexes (schemaname name, tablename name, indexname name, tablespace name, indexdef text)

pg_inherits (inhrelid oid, inhparent oid, inhseqno int4, inhdetachpending bool)

pg_language (oid oid, lanname name, lanowner oid, lanispl bool, lanpltrusted bool, lanplcallfoid oid, laninline oid,
    lanvalidator oid, lanacl text[])

pg_matviews (schemaname name, matviewname name, matviewowner name, tablespace name, hasindexes bool, ispopulated bool,
    definition text)

pg_opclass (oid oid, opcmethod oid, opcname name, opcnamespace oid, opcowner oid, opcfamily oid, opcintype oid,
    opcdefault bool, opckeytype oid)

pg_partitioned_table (partrelid oid, partstrat "char", partnatts int2, partdefid oid, partattrs int2[], partclass oid[],
    partcollation oid[], partexprs text)

pg_policies (schemaname name, tablename name, policyname name, permissive text, roles name[], cmd text, qual text,
    with_check text)

pg_policy (oid oid, polname name, polrelid oid, polcmd "char", polpermissive bool, polroles oid[], polqual text,
    polwithcheck text)

pg_publication (oid oid, pubname name, pubowner oid, puballtables bool, pubinsert bool, pubupdate bool, pubdelete bool,
    pubtruncate bool, pubviaroot bool)

pg_publication_namespace (oid oid, pnpubid oid, pnnspid oid)

pg_publication_rel (oid oid, prpubid oid, prrelid oid, prqual text, prattrs int2[])

pg_range (rngtypid oid, rngsubtype oid, rngmultitypid oid, rngcollation oid, rngsubopc oid, rngcanonical regproc,
    rngsubdiff regproc)

pg_rewrite (oid oid, rulename name, ev_class oid, ev_type "char", ev_enabled "char", is_instead bool, ev_qual text,
    ev_action text)

pg_sequence (seqrelid oid, seqtypid oid, seqstart int8, seqincrement int8, seqmax int8, seqmin int8, seqcache int8,
    seqcycle bool)

pg_sequences (schemaname name, sequencename name, sequenceowner name, data_type regtype, start_value int8,
    min_value int8, max_value int8, increment_by int8, cycle bool, cache_size int8, last_value int8)

pg_shdescription (objoid oid, classoid oid, description text)

pg_statistic_ext (oid oid, stxrelid oid, stxname name, stxnamespace oid, stxowner oid, stxstattarget int4,
    stxkeys int2[], stxkind "char"[], stxexprs text)

pg_stats (schemaname name, tablename name, attname name, inherited bool, null_frac float4, avg_width int4,
    n_distinct float4, most_common_vals text[], most_common_freqs float4[], histogram_bounds text[], correlation float4,
    most_common_elems text[], most_common_elem_freqs float4[], elem_count_histogram float4[])

pg_trigger (oid oid, tgrelid oid, tgparentid oid, tgname name, tgfoid oid, tgtype int2, tgenabled "char",
    tgisinternal bool, tgconstrrelid oid, tgconstrindid oid, tgconstraint oid, tgdeferrable bool, tginitdeferred bool,
    tgnargs int2, tgattr int2[], tgargs text, tgqual text, tgoldtable name, tgnewtable name)

check_constraints (constraint_catalog name, constraint_schema name, constraint_name name, check_clause varchar)

constraint_column_usage (table_catalog name, table_schema name, table_name name, column_name name,
    constraint_catalog name, constraint_schema name, constraint_name name)

key_column_usage (constraint_catalog name, constraint_schema name, constraint_name name, table_catalog name,
    table_schema name, table_name name, column_name name, ordinal_position int4, position_in_unique_constraint int4)

referential_constraints (constraint_catalog name, constraint_schema name, constraint_name name,
    unique_constraint_catalog name, unique_constraint_schema name, unique_constraint_name name, match_option varchar,
    update_rule varchar, delete_rule varchar)

sequences (sequence_catalog name, sequence_schema name, sequence_name name, data_type varchar, numeric_precision int4,
    numeric_precision_radix int4, numeric_scale int4, start_value varchar, minimum_value varchar, maximum_value varchar,
    increment varchar, cycle_option varchar)

table_constraints (constraint_catalog name, constraint_schema name, constraint_name name, table_catalog name,
    table_schema name, table_name name, constraint_type varchar, is_deferrable varchar, initially_deferred varchar,
    enforced varchar, nulls_distinct varchar)

triggers (trigger_catalog name, trigger_schema name, trigger_name name, event_manipulation varchar,
    event_object_catalog name, event_object_schema name, event_object_table name, action_order int4,
    action_condition varchar, action_statement varchar, action_orientation varchar, action_timing varchar,
    action_reference_old_table name, action_reference_new_table name, action_reference_old_row name,
    action_reference_new_row name, created timestamptz)
