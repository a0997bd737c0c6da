-- The conditions of a JobFilter that apply to both live and archived jobs, except the states. Null matches any value.
(%(queue)s::text is null or queue_id = (select id from pgbroker.queue where name = %(queue)s::text))
and (%(job_type)s::text is null or job_type_id = (select id from pgbroker.job_type where name = %(job_type)s::text))
and (%(tenant)s::text is null or tenant_id = (select id from pgbroker.tenant where name = %(tenant)s::text))
and (%(tried)s::boolean is null or (attempt > 0) = %(tried)s::boolean)
and (%(created_after)s::timestamptz is null or created_at >= %(created_after)s::timestamptz)
and (%(created_before)s::timestamptz is null or created_at < %(created_before)s::timestamptz)
