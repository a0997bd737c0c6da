-- purpose: pass the jobs from lock_successes that need no history to acknowledge_jobs, and delete their tags
-- params:
-- returns: nothing
-- moves:
-- locks:   the tags of locked jobs
-- index:   job_dependency_parent, job_dependency_child, job_name_job, job_tag_job, execution_pkey, job_payload_pkey,
--          job_dependency_wanted
-- This is a separate statement so that it sees every dependency that was committed before the jobs were locked.
-- A schedule gives each of its jobs a key, which keeps the job only if a deferred dependency waits for it.
with given as materialized (
    select {{ passed('pgbroker.successes', bigint[]) }} as ids
),
omitted as materialized (
    select unnest(ids) as id from given where {{ has_no_legal_hold }}
    except (
        select depends_on_job_id from pgbroker.job_dependency
        where depends_on_job_id = any ((select ids from given)::bigint[]) and depends_on_job_id is not null
        union all
        select job_id from pgbroker.job_dependency where job_id = any ((select ids from given)::bigint[])
        union all
        select job_id from pgbroker.job_name
        where job_id = any ((select ids from given)::bigint[])
          and (
              (select headers ? 'pgbroker.schedule' from pgbroker.job_payload where job_payload.job_id = job_name.job_id) is not true
              or name = any (array(
                  select wanted ->> 'key' from pgbroker.job_dependency where wanted is not null and not satisfied and failed_at is null
              ))
          )
        union all
        select job_id from pgbroker.execution
        where job_id = any ((select ids from given)::bigint[])
          and finished_at between ({{ passed('pgbroker.successes_since', timestamptz[]) }})[1] and pgbroker.clock()
        union all
        select unnest(probe_ids) from pgbroker.breaker where state > {{ breaker.closed }}
    )
),
untagged as (
    delete from pgbroker.job_tag where job_id = any (array(select id from omitted))
)
select set_config('pgbroker.without_history', array(select id from omitted)::text, true) is null
