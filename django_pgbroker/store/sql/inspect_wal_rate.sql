-- purpose: measure the WAL written since the last completed checkpoint began. Its time is stored in whole seconds.
-- params:
-- returns: bytes, seconds (at least 2)
-- moves:
-- locks:   none
-- index:
select
    pg_wal_lsn_diff({{ wal_position }}, redo_lsn)::bigint,
    greatest(extract(epoch from clock_timestamp() - checkpoint_time), 2)::float8
from pg_control_checkpoint()
