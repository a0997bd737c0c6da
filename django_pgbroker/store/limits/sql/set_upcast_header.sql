-- purpose: store the upcast arguments that the limits of a running job read
-- params:  id bigint, token bigint, header jsonb
-- returns: nothing
-- moves:
-- locks:   the payload's row, and KEY SHARE on the job's, so that the claim can't end during the write
-- index:   job_running, job_payload_pkey
update pgbroker.job_payload
set headers = coalesce(headers, '{}') || %(header)s::jsonb
where job_id = (
    select id
    from pgbroker.job
    where id = %(id)s::bigint and state = {{ job.running }} and lease_token = %(token)s::bigint
    for key share
)
