-- purpose: limit how long this transaction waits for a lock, unless it already has a limit
-- params:  milliseconds int
-- returns: nothing
-- moves:
-- locks:   none
-- index:
select set_config('lock_timeout', %(milliseconds)s::int::text, true)
where current_setting('lock_timeout') = '0'
