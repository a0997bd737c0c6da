-- purpose: read the next schedules, by ID, whose run times depend on time zone rules
-- params:  after bigint (the last id that was read), batch int
-- returns: id, definition as text, counts_from, next_run_at
-- moves:
-- locks:   none
-- index:   schedule_pkey
select id, definition::text, counts_from, next_run_at
from pgbroker.schedule
where id > %(after)s::bigint
    and is_enabled and removed_at is null and cron_expression is not null and time_zone <> 'UTC'
order by id
limit %(batch)s::int;
