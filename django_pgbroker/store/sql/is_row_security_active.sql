-- purpose: find out whether row-level security applies to the current role
-- params:
-- returns: is_active
-- moves:
-- locks:   none
-- index:
select row_security_active('pgbroker.job')
