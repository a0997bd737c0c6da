-- purpose: keep a slow check for maintenance work from delaying the tasks
-- params:
-- returns: the new value
-- moves:
-- locks:   none
-- index:
select set_config('statement_timeout', '1s', true)
