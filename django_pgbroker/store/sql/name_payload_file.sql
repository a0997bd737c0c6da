-- purpose: choose a name for the file with a job's arguments, which records the job and the current transaction
-- params:  id bigint
-- returns: the name
-- moves:
-- locks:   none
-- index:   installation_pkey
select {{ payload_folder }} || '/' || %(id)s::bigint || '-' || pg_current_xact_id()::text || '-'
    || replace(gen_random_uuid()::text, '-', '') || '.json'
