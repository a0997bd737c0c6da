-- The fence: whether the row "job" is in the sorted parameter ids, and still runs with the token at that position in tokens.
id = any (%(ids)s::bigint[])
and state = {{ job.running }}
and lease_token = (%(tokens)s::bigint[])[width_bucket(id, %(ids)s::bigint[])]
