-- purpose: read the last job ID that was issued
-- params:
-- returns: the ID, or 0 if there is none; null if this role may not read the sequence
-- moves:
-- locks:   none
-- index:   the catalogue's own
select case when has_sequence_privilege(name, 'select, usage') then coalesce(pg_sequence_last_value(name::regclass), 0) end
from pg_get_serial_sequence('pgbroker.job', 'id') as name
