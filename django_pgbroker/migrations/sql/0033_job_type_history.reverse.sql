drop index if exists pgbroker.archived_job_type;
