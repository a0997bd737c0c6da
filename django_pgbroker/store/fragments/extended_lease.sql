-- When an extended lease expires. It needs the parameter lease_seconds. $1: the time at which the handler started
($1 + (coalesce(timeout_seconds, 3600) + %(lease_seconds)s::float8) * interval '1 second')
