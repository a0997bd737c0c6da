-- purpose: find the end of the next window of live jobs, so that a filter scans a bounded number of rows
-- params:  after, until bigint (after < id <= until), rows bigint
-- returns: the window's last ID (null: no rows are left)
-- moves:
-- locks:   none
-- index:   job_pkey
select max(id)
from (
    select id
    from pgbroker.job
    where id > %(after)s::bigint and id <= %(until)s::bigint
    order by id
    limit %(rows)s::bigint
) as looked_at
