-- The SQL for progress.py: store the progress, steps and cursors of running jobs.


-- name: record_progress
-- purpose: store the latest progress of running jobs, and set is_tracked so that their extra rows are deleted with them
-- params:  ids bigint[] (sorted, unique), and by the same position: tokens bigint[], dones float8[] (null: only mark),
--          totals float8[], stages text[]
-- returns: only the jobs that weren't updated: id and 'busy' (still claimed, but locked) or 'stale' (the claim has
--          ended)
-- locks:   job rows by id, skipping locked rows; KEY SHARE, which allows renewals and cancellations, except once per
--          job to set is_tracked
-- index:   job_pkey
with held as materialized (
    select id, is_tracked, width_bucket(id, %(ids)s::bigint[]) as position
    from pgbroker.job
    where {{ is_claim_held }}
    order by id
    for key share skip locked
),
markable as materialized (
    select id
    from pgbroker.job
    where id = any (array(select id from held where not is_tracked))
    order by id
    for no key update skip locked
),
marked as (
    update pgbroker.job
    set is_tracked = true
    where id = any (array(select id from markable))
),
recordable as materialized (
    select id, position
    from held
    where is_tracked or id = any (array(select id from markable))
),
stored as (
    insert into pgbroker.job_progress (job_id, lease_token, done, total, stage, updated_at)
    select
        id, (%(tokens)s::bigint[])[position], (%(dones)s::float8[])[position], (%(totals)s::float8[])[position],
        (%(stages)s::text[])[position], pgbroker.clock()
    from recordable
    where (%(dones)s::float8[])[position] is not null
    on conflict (job_id) do update
    set lease_token = excluded.lease_token,
        done = excluded.done,
        total = excluded.total,
        stage = excluded.stage,
        updated_at = excluded.updated_at
)
select
    report.id,
    case
        when exists (
            select from pgbroker.job where job.id = report.id and job.lease_token = report.token and job.state = {{ job.running }}
        ) then 'busy'
        else 'stale'
    end
from unnest(%(ids)s::bigint[], %(tokens)s::bigint[]) as report (id, token)
where (select count(*) from recordable) < cardinality(%(ids)s::bigint[])
  and not exists (select from recordable where recordable.id = report.id);


-- name: find_steps
-- purpose: read a job's completed steps and its cursor from earlier attempts
-- params:  id bigint, name text (null: all, but without the large values)
-- returns: name (empty: the cursor), result (JSON text, or null if it is left out), types (JSON text or null)
-- index:   job_step_pkey
select
    name,
    case
        when %(name)s::text is not null then result::text
        when pg_column_size(result) <= 16384 and {{ value_size(result) }} <= 16384 then result::text
    end,
    -- A worker of the previous release replaces a cursor without its types.
    case when result_types -> 'token' = to_jsonb(lease_token) then (result_types - 'token')::text end
from pgbroker.job_step
where job_id = %(id)s::bigint and (%(name)s::text is null or name = %(name)s::text);


-- name: record_step
-- purpose: store the result of a running job's step, or its cursor (the empty name)
-- params:  id bigint, token bigint, name text, result text (JSON), types text (JSON, or null)
-- returns: job_id; no row, and nothing is written, if the claim has ended
-- locks:   KEY SHARE on the job row until the caller's transaction ends. Renewals and cancellations proceed, but an
--          acknowledgement or a reclaim skips the job until then. Waits for one that is in progress.
-- index:   job_running
with held as materialized (
    select id
    from pgbroker.job
    where id = %(id)s::bigint and state = {{ job.running }} and lease_token = %(token)s::bigint
    for key share
)
insert into pgbroker.job_step as step (job_id, name, lease_token, result, result_types, finished_at)
select
    id, %(name)s::text, %(token)s::bigint, %(result)s::text::jsonb,
    %(types)s::text::jsonb || jsonb_build_object('token', %(token)s::bigint), pgbroker.clock()
from held
on conflict (job_id, name) do update
set lease_token = excluded.lease_token,
    result = excluded.result,
    result_types = excluded.result_types,
    finished_at = excluded.finished_at
returning job_id;


-- name: delete_steps
-- purpose: delete the finished steps and the cursor of a job that is not running
-- params:  id bigint
-- locks:   the steps' rows; the caller has locked the job's
-- index:   job_step_pkey
delete from pgbroker.job_step where job_id = %(id)s::bigint;


-- name: archive_progress
-- purpose: move the progress of a job that has just completed to its archived row
-- params:  id bigint
-- locks:   the job's progress row and its archived row
-- index:   job_progress_pkey, archived_job_pkey
with progress as (
    delete from pgbroker.job_progress where job_id = %(id)s::bigint returning job_id, done, total, stage
)
update pgbroker.archived_job
set progress = (select {{ archived_progress({{ job.completed }}) }} from progress)
where id = (select job_id from progress)
  and state = {{ job.completed }}
  and finished_at > pgbroker.clock() - interval '24 hours'
  and finished_at <= pgbroker.clock();


-- name: mark_tracked
-- purpose: have a running job's steps deleted with it, for a process that can't leave that to the job's worker
-- params:  id bigint, token bigint
-- locks:   the job's row, waited for
-- index:   job_pkey
update pgbroker.job
set is_tracked = true
where id = %(id)s::bigint and state = {{ job.running }} and lease_token = %(token)s::bigint and not is_tracked;


-- name: mark_failed_step
-- purpose: record in a running job's headers that it has saved a step's failure, which outlasts the job's steps
-- params:  id bigint
-- locks:   the job's payload; record_step has locked the job and checked its token in this transaction
-- index:   job_payload_pkey
update pgbroker.job_payload
set headers = coalesce(headers, '{}') || '{"pgbroker.failed_step": true}'
where job_id = %(id)s::bigint and not coalesce(headers ? 'pgbroker.failed_step', false);
