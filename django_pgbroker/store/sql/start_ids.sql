-- purpose: move the job and run group IDs up to a database's range, unless they are already in a range
-- params:  start bigint, below bigint
-- returns: nothing
-- moves:
-- locks:   none
-- index:   the catalogue's own
select setval(name, %(start)s::bigint)
from unnest(array['pgbroker.job', 'pgbroker.run_group']) as relation
cross join pg_get_serial_sequence(relation, 'id') as name
where coalesce(pg_sequence_last_value(name::regclass), 0) < %(below)s::bigint
