-- purpose: list the sequences that generate IDs, as far as this role may read them
-- params:
-- returns: table name, the last value of its sequence (0: unused)
-- moves:
-- locks:   none
-- index:   the catalogue's own
select relation.relname::text, coalesce(pg_sequence_last_value(generator.name::regclass), 0)
from pg_class as relation
join pg_attribute on attrelid = relation.oid and attname = 'id' and attidentity <> ''
cross join lateral (select pg_get_serial_sequence(relation.oid::regclass::text, 'id') as name offset 0) as generator
where relation.relnamespace = 'pgbroker'::regnamespace and has_sequence_privilege(generator.name, 'select, usage')
order by relation.relname
