-- purpose: count the dead letters of one group of errors that match a filter, among a bounded number of rows
-- params:  most bigint (matches), rows bigint (looked at), fingerprint bigint, tried boolean, queue,
--          job_type, tenant, error_class, error text, created_after, created_before, finished_after, finished_before timestamptz
--          (null: any; error is contained in the message, in whatever case)
-- returns: how many match, at most one more than most; whether the whole group was looked at
-- moves:
-- locks:   none
-- index:   archived_job_dead_fingerprint
-- Nothing is sorted or put aside: rows stream through both limits, whatever they carry.
select
    (
        select count(*)
        from (
            select 1
            from (
                select * from pgbroker.archived_job
                where state = {{ job.dead }} and fingerprint = %(fingerprint)s::bigint
                limit %(rows)s::bigint
            ) as looked_at
            where (%(queue)s::text is null or queue_id = (select id from pgbroker.queue where name = %(queue)s::text))
              and (
                  %(job_type)s::text is null
                  or job_type_id = (select id from pgbroker.job_type where name = %(job_type)s::text)
              )
              and (%(tenant)s::text is null or tenant_id = (select id from pgbroker.tenant where name = %(tenant)s::text))
              and (%(tried)s::boolean is null or (attempt > 0) = %(tried)s::boolean)
              and (%(created_after)s::timestamptz is null or created_at >= %(created_after)s::timestamptz)
              and (%(created_before)s::timestamptz is null or created_at < %(created_before)s::timestamptz)
              and (%(finished_after)s::timestamptz is null or finished_at >= %(finished_after)s::timestamptz)
              and (%(finished_before)s::timestamptz is null or finished_at < %(finished_before)s::timestamptz)
              and (
                  %(error_class)s::text is null
                  or error_class = %(error_class)s::text
                  or right(error_class, length(%(error_class)s::text) + 1) = concat('.', %(error_class)s::text)
              )
              and (%(error)s::text is null or position(lower(%(error)s::text) in lower(error_message)) > 0)
            limit %(most)s::bigint + 1
        ) as matching
    ),
    (
        select count(*)
        from (
            select 1 from pgbroker.archived_job
            where state = {{ job.dead }} and fingerprint = %(fingerprint)s::bigint
            limit %(rows)s::bigint
        ) as all_of_them
    ) < %(rows)s::bigint
