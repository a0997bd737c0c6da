-- purpose: find the end of the next window of an error group's dead letters, so that a filter scans a bounded number of
--          rows
-- params:  fingerprint bigint, after, until bigint (after < id <= until), rows bigint
-- returns: the window's last ID (null: no rows are left)
-- moves:
-- locks:   none
-- index:   archived_job_dead_fingerprint
-- Only this index can serve the row comparison and the order. The primary key would scan the dead letters of all
-- groups.
-- "state >= dead" means "state = dead", for which the planner would expect very few rows until the table is analyzed.
select max(id)
from (
    select id
    from pgbroker.archived_job
    where state >= {{ job.dead }}
      and fingerprint is not null
      and (fingerprint, id) > (%(fingerprint)s::bigint, %(after)s::bigint)
      and (fingerprint, id) <= (%(fingerprint)s::bigint, %(until)s::bigint)
    order by fingerprint, id
    limit %(rows)s::bigint
) as looked_at
