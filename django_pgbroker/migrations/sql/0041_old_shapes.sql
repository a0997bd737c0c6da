-- Up to 0.3.0, a forwarding job named the job that enqueued it only in created_by. Without that parent, a unique job's
-- next run would count as a duplicate of it.
update pgbroker.job_payload
set headers = jsonb_set(headers, '{pgbroker.forward}', headers -> 'pgbroker.forward' || jsonb_build_object(
    'parent_id', substr(headers #>> '{pgbroker.forward,created_by}', 5)::bigint, 'has_default_creator', true
))
where job_id = any (array(
      select id from pgbroker.job
      where job_type_id = any (array(select id from pgbroker.job_type where starts_with(name, 'pgbroker.forward.')))
        and exists (select from pgbroker.job_type where starts_with(name, 'pgbroker.forward.'))
  ))
  and not headers -> 'pgbroker.forward' ? 'parent_id'
  and headers #>> '{pgbroker.forward,created_by}' ~ '^job [0-9]{1,18}$';

update pgbroker.archived_job
set headers = jsonb_set(headers, '{pgbroker.forward}', headers -> 'pgbroker.forward' || jsonb_build_object(
    'parent_id', substr(headers #>> '{pgbroker.forward,created_by}', 5)::bigint, 'has_default_creator', true
))
where state <> 10 and job_type_id > 0
  and job_type_id = any (array(select id from pgbroker.job_type where starts_with(name, 'pgbroker.forward.')))
  and not headers -> 'pgbroker.forward' ? 'parent_id'
  and headers #>> '{pgbroker.forward,created_by}' ~ '^job [0-9]{1,18}$';

-- Workers up to 0.2.0 didn't update a key's bounds. From now on they always hold, and only 0.6.0 reads bounds_at.
-- An unknown bound is a time before every job, because Python can't read -infinity.
alter table pgbroker.limit_key alter column parked_from set default '1000-01-01 00:00+00';
update pgbroker.limit_key
set parked_from = '1000-01-01 00:00+00', first_job_id = null, open_transaction_ids = null, next_transaction_id = null
where bounds_at is distinct from used_at;

-- It served workers of 0.1.0 that ran beside newer ones. The cutoff stays, so stored jobs keep their idempotency keys.
drop function if exists pgbroker.extend_plain_keys cascade;
