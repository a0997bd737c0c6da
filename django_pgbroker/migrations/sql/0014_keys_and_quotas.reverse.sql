drop function pgbroker.insert_keyed_job_v1;
drop index pgbroker.job_tenant;
drop table pgbroker.job_key, pgbroker.enqueue_count;
