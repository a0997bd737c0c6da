-- purpose: how far the next dead letters of one group of errors reach, so that a filter looks at a bounded number of them
-- params:  fingerprint bigint, after, until bigint (ids: behind the one, up to the other), rows bigint
-- returns: the last id among them (null: none is left)
-- moves:
-- locks:   none
-- index:   archived_job_dead_fingerprint
-- Pairs are compared and sorted by, which that index alone serves: the key would walk the dead letters of all groups.
-- No state is above dead; to ask for it alone is taken for a few rows, as long as nothing was analysed.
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
