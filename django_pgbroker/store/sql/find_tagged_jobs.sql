-- purpose: find the live and archived jobs with a tag in one snapshot, newest first
-- params:  tag text, tenant text (or null), most bigint (or null)
-- returns: id
-- moves:
-- locks:   none
-- index:   job_tag_pkey, job_pkey, archived_job_pkey
-- With "tag = ...", the planner could walk job_tag_job through the rows of every other tag.
-- The inner limit removes nothing. The planner can't evaluate it, so it prefers the index order to sorting all matches.
select job_id
from (
    select tag, job_id
    from pgbroker.job_tag
    where tag = any (array[%(tag)s::text])
      and (%(tenant)s::text is null or tenant_id = (select id from pgbroker.tenant where name = %(tenant)s::text))
    order by tag desc, job_id desc
    limit (select null::bigint)
) as tagged
where {{ job_exists(tagged.job_id) }}
order by tag desc, job_id desc
limit %(most)s::bigint
