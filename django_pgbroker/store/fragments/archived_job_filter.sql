-- The conditions of a JobFilter for archived jobs, except the states.
{{ job_filter }}
and (%(finished_after)s::timestamptz is null or finished_at >= %(finished_after)s::timestamptz)
and (%(finished_before)s::timestamptz is null or finished_at < %(finished_before)s::timestamptz)
and (
    %(error_class)s::text is null
    or error_class = %(error_class)s::text
    or right(error_class, length(%(error_class)s::text) + 1) = concat('.', %(error_class)s::text)
)
and (%(error)s::text is null or position(lower(%(error)s::text) in lower(error_message)) > 0)
