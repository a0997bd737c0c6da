-- purpose: insert many jobs, with IDs in the order given
-- params:  specs json (an array of distinct pgbroker.job_specs), spec_count int; by position: spec_numbers int[] (positions
--          in specs, from 1), arguments jsonb (an array), headers jsonb (an array)
-- returns: ids bigint[]; empty, and nothing is inserted, when any queue, job type or tenant does not exist
-- moves:   -> pending | scheduled | blocked
-- locks:   only the new rows
-- index:   queue_name_key
with spec as materialized (
    {{ resolve_specs(json_populate_recordset(null::pgbroker.job_spec, %(specs)s::json) with ordinality) }}
),
item as materialized (
    select spec_number, position::int - 1 as index, nullif(%(headers)s::jsonb -> position::int - 1, 'null') as headers
    from unnest(%(spec_numbers)s::int[]) with ordinality as given (spec_number, position)
    where (select count(*) from spec) = %(spec_count)s::int
),
inserted as (
    {{ insert_jobs(user) }}
    from item
    join spec on spec.ordinality = item.spec_number
    order by index
    returning id
),
new_ids as materialized (
    select array(select id from inserted order by id) as ids
),
inserted_payload as (
    {{ insert_payloads((select ids from new_ids)[index + 1]) }}
    from (
        select spec.*, index, %(arguments)s::jsonb -> index as arguments, headers
        from item
        join spec on spec.ordinality = item.spec_number
    ) as new_job
)
select ids from new_ids;
