-- purpose: insert many jobs, with IDs in the order given
-- params:  specs jsonb (an array of the distinct JobSpecs); by position: spec_numbers int[] (positions in specs, from 1),
--          arguments jsonb[], headers jsonb[]
-- returns: ids bigint[]; empty, and nothing is inserted, when any queue, job type or tenant does not exist
-- moves:   -> pending | scheduled | blocked
-- locks:   none but the new rows
-- index:   queue_name_key
with given_specs as materialized (
    select %(specs)s::jsonb as specs
),
spec as materialized (
    {{ insert_specs((select specs from given_specs)) }}
),
new_job as materialized (
    select spec.*, item.*
    from unnest(%(spec_numbers)s::int[], %(arguments)s::jsonb[], %(headers)s::jsonb[])
        with ordinality as item (spec_number, arguments, headers, position)
    join spec on spec.ordinality = item.spec_number
    where (select count(*) from spec) = (select jsonb_array_length(specs) from given_specs)
),
{{ insert_jobs(user) }}
select array(select id from inserted order by id);
