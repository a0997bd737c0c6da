-- purpose: detach and drop an old history partition
-- params:  name text
-- returns: nothing
-- moves:
-- locks:   the partition, its parent and the default partition
-- index:
select pgbroker.drop_partition(%(name)s::text)
