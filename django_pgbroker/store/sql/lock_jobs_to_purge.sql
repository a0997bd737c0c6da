-- purpose: read the next jobs of one partition, and lock those that a retention period applies to
-- params:  policy text, is_dead boolean, lower timestamptz, upper timestamptz, after bigint, batch bigint
-- returns: the last ID read (null: the partition's end), whether a job was skipped, and the IDs of the jobs to delete,
--          of those whose result to clear and of those whose errors to clear
-- moves:
-- locks:   archived rows, skipping locked rows. A job that was redriven since the snapshot is skipped too.
-- index:   archived_job_pkey
with seen as materialized (
    select {{ retention_columns }}
    from pgbroker.archived_job
    where id > %(after)s::bigint and {{ in_archive_partition }}
    order by id
    limit %(batch)s::bigint
),
{{ retention_actions }},
wanted as materialized (
    select * from action where deletes_job or clears_result or clears_errors
),
locked as materialized (
    select wanted.*
    from wanted
    cross join lateral (
        select from pgbroker.archived_job where id = wanted.id and {{ in_archive_partition }} for update skip locked
    ) as held
)
select
    (select max(id) from seen having count(*) = %(batch)s::bigint),
    exists (select from action where is_postponed) or (select count(*) from locked) < (select count(*) from wanted),
    array(select id from locked where deletes_job),
    array(select id from locked where clears_result and not deletes_job),
    array(select id from locked where clears_errors and not deletes_job)
