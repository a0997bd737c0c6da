-- purpose: create and attach a history partition, and move its rows out of the default partition
-- params:  parent, name, lower, upper text
-- returns: the partition's name
-- moves:
-- locks:   the default partition; the parent against writers, if the period has begun
-- index:
select pgbroker.create_partition(%(parent)s::text, %(name)s::text, %(lower)s::timestamptz, %(upper)s::timestamptz)
