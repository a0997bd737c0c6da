-- purpose: read the schema's version marker
-- params:
-- returns: the comment on pgbroker.clock(), whether the schema is that of 0.1.0 (migration 0008, which wrote no comment);
--          no row when the tables do not exist
-- moves:
-- locks:   none
-- index:   the catalogue's own
select
    obj_description(to_regprocedure('pgbroker.clock()'), 'pg_proc'),
    exists (select from pg_attribute where attrelid = to_regclass('pgbroker.schedule') and attname = 'definition')
        and to_regtype('pgbroker.job_spec') is null
where to_regclass('pgbroker.job') is not null
