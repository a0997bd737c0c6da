-- The latest minute of stat_minute that stat_summary includes.
coalesce(
    (select starts_at from pgbroker.stat_summary where step_seconds = 60 and queue_id = 0 order by starts_at desc limit 1),
    '-infinity'
)
