-- purpose: undo assume_role for this transaction, because only the login role can see and terminate its own sessions
-- params:
-- returns: the new value
-- moves:
-- locks:   none
-- index:
select set_config('role', 'none', true)
