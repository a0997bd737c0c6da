-- purpose: hold the oldest errors that are not yet counted in their groups
-- params:  batch bigint, held bigint[] (fingerprints of groups that others hold: theirs wait)
-- returns: id, fingerprint
-- moves:
-- locks:   the deltas by id, waiting for another fold that has them: an error is counted before what takes it back
-- index:   error_delta_pkey
select id, fingerprint
from pgbroker.error_delta
where fingerprint <> all (%(held)s::bigint[])
order by id
limit %(batch)s::bigint
for update
