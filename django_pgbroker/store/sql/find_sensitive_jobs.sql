-- purpose: list the next live or finished jobs by ID, in one snapshot, and whether each can have sensitive arguments
-- params:  after bigint, batch bigint, job_types text[] (those that declare sensitive arguments)
-- returns: id, tenant_id, is_sensitive
-- moves:
-- locks:   none
-- index:   job_pkey, archived_job_pkey
select
    id,
    tenant_id,
    arguments ? 'pgbroker.encrypted'
        or job_type_id = any (array(select id from pgbroker.job_type where name = any (%(job_types)s::text[])))
from (
    (
        select id, tenant_id, job_type_id, (select arguments from pgbroker.job_payload where job_id = job.id) as arguments
        from pgbroker.job
        where id > %(after)s::bigint
        order by id
        limit %(batch)s::bigint
    )
    union all
    (
        select id, tenant_id, job_type_id, arguments
        from pgbroker.archived_job
        where id > %(after)s::bigint
        order by id
        limit %(batch)s::bigint
    )
) as found
order by id
limit %(batch)s::bigint
