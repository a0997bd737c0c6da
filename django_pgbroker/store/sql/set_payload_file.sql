-- purpose: record the name of the file with a job's arguments
-- params:  id bigint, name text
-- returns: nothing
-- moves:
-- locks:   the payload, which the caller's transaction has just written
-- index:   job_payload_pkey
update pgbroker.job_payload
set arguments = arguments || jsonb_build_object('pgbroker.file', %(name)s::text)
where job_id = %(id)s::bigint
