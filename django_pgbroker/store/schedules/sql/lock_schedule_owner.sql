-- purpose: let one transaction at a time sync the schedules of a code base
-- params:  owner text
-- returns: nothing
-- moves:
-- locks:   an advisory lock of the owner, until the end of the transaction
-- index:
select pg_advisory_xact_lock(hashtextextended('django_pgbroker schedules of ' || %(owner)s::text, 0));
