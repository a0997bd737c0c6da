alter table pgbroker.limit_key set (fillfactor = 50);
alter table pgbroker.limit_key
    drop column bounds_at, drop column parked_from, drop column first_job_id, drop column seen_snapshot;
alter table pgbroker.job drop column transaction_id;
