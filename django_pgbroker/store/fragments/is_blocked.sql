-- Not "state = blocked": that would let the planner scan the partial index of all blocked jobs instead of the primary key.
state not in ({{ job.pending }}, {{ job.running }}, {{ job.scheduled }}, {{ job.parked }})
