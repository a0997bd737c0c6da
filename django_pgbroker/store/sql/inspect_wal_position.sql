-- purpose: read the server's WAL position. On a standby, this is the replayed position.
-- params:
-- returns: bytes since the server was created
-- moves:
-- locks:   none
-- index:
select pg_wal_lsn_diff({{ wal_position }}, '0/0')::bigint
