-- purpose: list the indexes whose comment postpones scheduled maintenance. Times in UTC and ISO 8601 sort as text.
-- params:  prefix text, comment text (the comment for the current time)
-- returns: name
-- moves:
-- locks:   none
-- index:   the catalogue's own
select relname::text
from pg_class
join pg_description on classoid = 'pg_class'::regclass and objoid = pg_class.oid
where relnamespace = 'pgbroker'::regnamespace
    and starts_with(description, %(prefix)s::text) and description > %(comment)s::text collate "C"
