-- purpose: insert one job unless its key is held, through the function whose body is the fragment insert_one_keyed_job
-- params:  spec json (a pgbroker.job_spec), arguments jsonb, headers jsonb (or null), key text, period float8,
--          request text (or null)
-- returns: the job's ID (null when the queue, job type or tenant does not exist), the request of the existing job, and
--          whether it is a duplicate
-- moves:   -> pending | scheduled
-- locks:   the key's row, unless a committed job holds the key; waits for a transaction that is taking the key
-- index:   job_key_pkey, job_pkey
select * from pgbroker.insert_keyed_job_v1(
    %(spec)s::json, %(arguments)s::jsonb, %(headers)s::jsonb, %(key)s::uuid, %(period)s::float8, %(request)s::uuid
);
