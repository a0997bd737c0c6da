-- The SQL that checks and prepares a migrated database, for operations/setup/installation.py.


-- name: is_installed
-- purpose: check whether the pgbroker tables exist
-- returns: one boolean
-- index:   system catalog indexes
select to_regclass('pgbroker.job') is not null;


-- name: read_last_job_id
-- purpose: read the last job ID that was issued
-- returns: the ID, or 0 if there is none; null if this role may not read the sequence
-- index:   system catalog indexes
select case when has_sequence_privilege(name, 'select, usage') then coalesce(pg_sequence_last_value(name::regclass), 0) end
from pg_get_serial_sequence('pgbroker.job', 'id') as name;


-- name: read_schema_comment
-- purpose: read the schema's version marker
-- returns: the comment on pgbroker.clock(), whether the schema is that of 0.1.0 (migration 0008, which wrote no comment);
--          no row when the tables do not exist
-- index:   system catalog indexes
select
    obj_description(to_regprocedure('pgbroker.clock()'), 'pg_proc'),
    exists (select from pg_attribute where attrelid = to_regclass('pgbroker.schedule') and attname = 'definition')
        and to_regtype('pgbroker.job_spec') is null
where to_regclass('pgbroker.job') is not null;


-- name: start_ids
-- purpose: move the job and run group IDs up to a database's range, unless they are already in a range
-- params:  start bigint, below bigint
-- index:   system catalog indexes
select setval(name, %(start)s::bigint)
from unnest(array['pgbroker.job', 'pgbroker.run_group']) as relation
cross join pg_get_serial_sequence(relation, 'id') as name
where coalesce(pg_sequence_last_value(name::regclass), 0) < %(below)s::bigint;
