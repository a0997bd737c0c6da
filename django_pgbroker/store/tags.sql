-- The SQL for tags.py: write and search the tags of jobs.


-- name: insert_tags
-- purpose: tag new jobs
-- params:  by position: ids bigint[], tenants text[], tags text[]
-- locks:   only the new rows
-- index:   tenant_name_key
insert into pgbroker.job_tag (job_id, tenant_id, tag)
select job_id, (select id from pgbroker.tenant where name = item.tenant), tag
from unnest(%(ids)s::bigint[], %(tenants)s::text[], %(tags)s::text[]) as item (job_id, tenant, tag)
on conflict do nothing;


-- name: tag_existing_jobs
-- purpose: add tags to jobs that may have been deleted
-- params:  by position: ids bigint[], tenants text[], tags text[]
-- locks:   the new rows, in a fixed order; waits for a transaction that is adding the same tag
-- index:   tenant_name_key, job_pkey, archived_job_pkey
insert into pgbroker.job_tag (job_id, tenant_id, tag)
select job_id, (select id from pgbroker.tenant where name = item.tenant), tag
from unnest(%(ids)s::bigint[], %(tenants)s::text[], %(tags)s::text[]) as item (job_id, tenant, tag)
where {{ job_exists(item.job_id) }}
order by job_id, tag
on conflict do nothing;


-- name: find_tagged_jobs
-- purpose: find the live and archived jobs with a tag in one snapshot, newest first
-- params:  tag text, tenant text (or null), most bigint (or null)
-- returns: id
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
limit %(most)s::bigint;
