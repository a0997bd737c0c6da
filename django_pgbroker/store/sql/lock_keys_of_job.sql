-- purpose: lock the unique and debounce keys that a job holds, whichever name and version they were computed from
-- params:  id bigint
-- returns: key, whether it was locked
-- moves:
-- locks:   the keys' rows, skipping locked rows: a producer that holds one may be waiting for the job
-- index:
-- This scans the table. An index on job_id would slow down every enqueue with a key for the sake of rare edits.
with owned as materialized (
    select id from pgbroker.job_key where job_id = %(id)s::bigint and request is null
),
locked as materialized (
    select id from pgbroker.job_key where id = any (array(select id from owned)) for update skip locked
)
select id::text, id in (select id from locked) from owned
