-- purpose: add the executions of atomic jobs to the statistics; this is separate so that their commits don't contend
--          for a row
-- params:  ids bigint[], and by the same position: tokens bigint[]
-- returns: nothing
-- moves:
-- locks:   this worker's statistics rows
-- index:   execution_pkey, archived_job_pkey
with ended as materialized (
    select done.*, (extract(epoch from done.leased_at - archived.available_at) * 1000000)::bigint as waited
    from unnest(%(ids)s::bigint[], %(tokens)s::bigint[]) as claim (id, token)
    cross join lateral (
        select worker_id, queue_id, job_type_id, outcome, leased_at, coalesce(run_microseconds, 0) as ran
        from pgbroker.execution
        where job_id = claim.id
          and lease_token = claim.token
          and finished_at > pgbroker.clock() - interval '1 day'
          and finished_at <= pgbroker.clock()
        offset 0
    ) as done
    cross join lateral (
        select available_at
        from pgbroker.archived_job
        where id = claim.id
          and state = {{ job.completed }}
          and finished_at > pgbroker.clock() - interval '1 day'
          and finished_at <= pgbroker.clock()
        offset 0
    ) as archived
),
told as (
    delete from pgbroker.parent_ending
    where id = any (array(select id from pgbroker.parent_ending where job_id = any (%(ids)s::bigint[]) for update skip locked))
)
{{ count_executions(ended) }}
