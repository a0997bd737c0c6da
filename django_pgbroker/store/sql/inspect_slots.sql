-- purpose: list the replication slots and the WAL that each retains
-- params:
-- returns: name, whether in use, state of its WAL, bytes kept
-- moves:
-- locks:   none
-- index:   the catalogue's own
select
    slot_name::text as name,
    active as is_active,
    wal_status,
    coalesce(pg_wal_lsn_diff({{ wal_position }}, restart_lsn), 0)::bigint as kept_bytes
from pg_replication_slots
order by kept_bytes desc
