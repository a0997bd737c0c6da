-- purpose: replace the arguments of a finished job with the same ones under another key
-- params:  id bigint, arguments jsonb
-- returns: id
-- moves:
-- locks:   the archived row, which the caller has locked
-- index:   archived_job_pkey
update pgbroker.archived_job set arguments = %(arguments)s::jsonb where id = %(id)s::bigint returning id
