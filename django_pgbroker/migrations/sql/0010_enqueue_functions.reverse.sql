drop function pgbroker.enqueue;
drop function pgbroker.insert_job_v1;
