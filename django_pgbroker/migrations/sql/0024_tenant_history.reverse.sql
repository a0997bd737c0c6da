drop index if exists pgbroker.archived_job_tenant, pgbroker.execution_tenant;
