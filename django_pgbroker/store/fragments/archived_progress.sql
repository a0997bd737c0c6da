-- The archive's progress value, from a joined row named "progress". A completed job is at its total. $1: the final state
case when progress.job_id is not null then jsonb_build_object(
    'done', case when $1 = {{ job.completed }} then coalesce(total, done) else done end, 'total', total, 'stage', stage
) end
