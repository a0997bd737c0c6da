-- purpose: find this database's folder in PAYLOAD_STORAGE, and the oldest transaction that may still commit
-- params:
-- returns: the folder, a transaction ID
-- moves:
-- locks:   none
-- index:   installation_pkey
select {{ payload_folder }}, pg_snapshot_xmin(pg_current_snapshot())::text::bigint
