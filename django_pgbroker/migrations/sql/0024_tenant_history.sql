-- For the admin pages of staff who are limited to a tenant. The first tenant is left out, so a project without tenants
-- never writes to these indexes. migrate first indexes each large partition concurrently, and these statements adopt
-- those indexes. On their own, they block acknowledgements while they read the whole history.
-- A tenant's rows are spread over the table's pages, so the indexes include the columns that the charts read.
create index archived_job_tenant on pgbroker.archived_job (tenant_id, id) include (finished_at, available_at)
    where tenant_id > 1;
create index execution_tenant on pgbroker.execution (tenant_id, job_id, lease_token, finished_at)
    include (leased_at, run_microseconds, outcome) where tenant_id > 1;
