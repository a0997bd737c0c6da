-- purpose: find the end of the next window of finished jobs, so that a filter scans a bounded number of rows
-- params:  after, until bigint (after < id <= until), states smallint[], rows bigint
-- returns: the window's last ID (null: no rows are left)
-- moves:
-- locks:   none
-- index:   archived_job_pkey
select max(id)
from (
    select id
    from pgbroker.archived_job
    where id > %(after)s::bigint and id <= %(until)s::bigint and state = any (%(states)s::smallint[])
    order by id
    limit %(rows)s::bigint
) as looked_at
