drop function pgbroker.insert_tagged_job_v1;
