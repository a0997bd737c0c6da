drop function pgbroker.enqueue;
drop function pgbroker.insert_job_v1;
drop type pgbroker.job_spec;
