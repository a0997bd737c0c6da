-- The SQL for rows.py: planner settings for reading rows by their key. limits/usage.py uses them too.


-- name: prefer_indexes
-- purpose: plan the rest of a transaction on Django's connection without table scans
select set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true);
