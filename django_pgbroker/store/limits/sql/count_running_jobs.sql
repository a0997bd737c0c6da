-- purpose: count the jobs that started before a concurrency limit applied to them against that limit
-- params:
-- returns: nothing
-- moves:
-- locks:   the rows of limit_key that lack a job, by id
-- index:   job_running
insert into pgbroker.limit_key (id, limit_id, tenant_id, key, job_ids)
select key_id, limit_id, tenant_id, left(key, 200), array_agg(job_id)
from (
    {{ job_keys(array(select id from pgbroker.job where state = {{ job.running }})) }}
    offset 0
) as needed
where (select kind from pgbroker.job_limit where id = limit_id) = {{ limit.concurrency }}
  and job_id <> all (coalesce((select job_ids from pgbroker.limit_key where id = key_id), '{}'))
group by 1, 2, 3, 4
order by key_id
on conflict (id) do update
set job_ids = array(select distinct unnest(limit_key.job_ids || excluded.job_ids)), used_at = pgbroker.clock()
