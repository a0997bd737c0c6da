alter table pgbroker.limit_key set (fillfactor = 50);
alter table pgbroker.limit_key
    drop column bounds_at, drop column parked_from, drop column first_job_id, drop column open_transaction_ids,
    drop column next_transaction_id;
alter table pgbroker.job drop column transaction_id;
