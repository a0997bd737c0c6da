-- Split each row of stat_minute into its three measures. The run time of a lost attempt is unknown.
join lateral (
    values ('outcome', outcome, 0), ('wait', wait_bucket, wait_microseconds::float8), ('run', run_bucket, run_microseconds::float8)
) as split (measure, bucket, microseconds) on measure <> 'run' or outcome <> {{ outcome.lost }}
