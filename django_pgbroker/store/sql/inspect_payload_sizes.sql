-- purpose: measure the stored size of the newest jobs' arguments, live or finished, without reading TOAST data
-- params:  batch bigint
-- returns: the fields of PayloadSizes
-- moves:
-- locks:   none
-- index:   job_payload_pkey, archived_job_pkey
select count(bytes), percentile_disc(0.95) within group (order by bytes), max(bytes)
from (
    (select job_id as id, pg_column_size(arguments) as bytes from pgbroker.job_payload order by job_id desc limit %(batch)s::bigint)
    union all
    (select id, pg_column_size(arguments) from pgbroker.archived_job order by id desc limit %(batch)s::bigint)
    order by id desc
    limit %(batch)s::bigint
) as newest
