-- The SQL for enqueue_rules.py: store the quotas and the rules of job types for the function pgbroker.enqueue.


-- fragment: declared_quotas
-- The rows of pgbroker.enqueue_quota that the project "owner" should have.
select %(owner)s::text as owner, kind, name, maximum, per_seconds, is_large
from jsonb_populate_recordset(null::pgbroker.enqueue_quota, %(quotas)s::jsonb)


-- fragment: job_types_with_changed_rules
-- The IDs of the job types whose stored rules differ from "rules", an object by name.
select id
from pgbroker.job_type
where %(rules)s::jsonb -> name <> coalesce(enqueue_rules, 'null')


-- name: has_changed_enqueue_rules
-- purpose: check whether the stored quotas or rules differ from the declared ones
-- params:  owner text, quotas jsonb, rules jsonb
-- returns: one boolean
-- moves:
-- locks:   none
-- index:   enqueue_quota_pkey
with stored as (
    select owner, kind, name, maximum, per_seconds, is_large from pgbroker.enqueue_quota where owner = %(owner)s::text
),
declared as (
    {{ declared_quotas }}
)
select exists (table stored except table declared) or exists (table declared except table stored) or exists (
    {{ job_types_with_changed_rules }}
);


-- name: delete_enqueue_quotas
-- purpose: delete the quotas of a project
-- params:  owner text
-- returns: nothing
-- moves:
-- locks:   the deleted rows, which producers only read
-- index:   enqueue_quota_pkey
delete from pgbroker.enqueue_quota where owner = %(owner)s::text;


-- name: insert_enqueue_quotas
-- purpose: store the quotas of a project
-- params:  owner text, quotas jsonb
-- returns: nothing
-- moves:
-- locks:   only the new rows
-- index:
insert into pgbroker.enqueue_quota (owner, kind, name, maximum, per_seconds, is_large)
{{ declared_quotas }};


-- name: set_enqueue_rules
-- purpose: store the rules of job types
-- params:  rules jsonb
-- returns: nothing
-- moves:
-- locks:   the changed rows of job_type, in ID order
-- index:   job_type_pkey
update pgbroker.job_type
set enqueue_rules = nullif(%(rules)s::jsonb -> name, 'null')
where id = any (array(
    {{ job_types_with_changed_rules }}
    order by id
    for no key update
));
