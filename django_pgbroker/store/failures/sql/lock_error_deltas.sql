-- purpose: lock the oldest error deltas
-- params:  batch bigint, held bigint[] (fingerprints of locked groups, whose deltas are skipped)
-- returns: id, fingerprint
-- moves:
-- locks:   the deltas by id, waiting for a concurrent aggregation, so that an error is added before it is subtracted
-- index:   error_delta_pkey
select id, fingerprint
from pgbroker.error_delta
where fingerprint <> all (%(held)s::bigint[])
order by id
limit %(batch)s::bigint
for update
