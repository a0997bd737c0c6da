-- purpose: find which transactions have committed or rolled back
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   none
-- index:
select id from unnest(%(ids)s::bigint[]) as id where pg_visible_in_snapshot(id::text::xid8, pg_current_snapshot())
