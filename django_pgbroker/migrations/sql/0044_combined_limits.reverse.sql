-- Maintenance wakes the jobs that wait for a chunk, because their key no longer applies.
delete from pgbroker.limit_job_type where limit_id < 0;
alter table pgbroker.limit_key
    drop column mean_cost, drop column paused_until, drop column turns, drop column last_tenant_id, drop column leader_id;
alter table pgbroker.limit_job_type drop column has_cost, drop column pauses_on_retry_after;
drop index pgbroker.job_parked_fair;
