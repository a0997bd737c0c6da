-- The SQL for breakers.py: declare circuit breakers, count results, run probes and change breaker states.


-- name: declare_breakers
-- purpose: create or update the breakers that the code declares, keeping their state and counters
-- params:  breakers text (a JSON array of objects: name, queue, job_types, failures, share, window_seconds,
--          open_seconds, probes)
-- returns: id, name, window_seconds, queue_id (or null), job_type_ids of each
-- locks:   breaker rows by name, so that workers that start together don't deadlock
-- index:   breaker_name_key
insert into pgbroker.breaker as breaker (
    name, queue_id, job_type_ids, failure_count, failure_share, window_seconds, open_seconds, probe_count
)
select
    name,
    (select id from pgbroker.queue where queue.name = given.queue),
    array(select id from pgbroker.job_type where job_type.name = any (given.job_types) order by id),
    failures, share, window_seconds, open_seconds, probes
from jsonb_to_recordset(%(breakers)s::jsonb) as given (
    name text, queue text, job_types text[], failures int, share float8, window_seconds float8, open_seconds float8,
    probes smallint
)
order by name
on conflict (name) do update
set queue_id = excluded.queue_id,
    job_type_ids = excluded.job_type_ids,
    failure_count = excluded.failure_count,
    failure_share = excluded.failure_share,
    window_seconds = excluded.window_seconds,
    open_seconds = excluded.open_seconds,
    probe_count = excluded.probe_count,
    declared_at = pgbroker.clock()
returning id, name, window_seconds, queue_id, job_type_ids;


-- name: move_breaker_state
-- purpose: open the breaker of a renamed job type in place of the open breakers of its former names, and close those
-- params:  name text, former_names text[]
-- locks:   those breakers' rows by name, and only if a former one is not closed
-- index:   breaker_name_key
-- If the new name's breaker is already tripped, it changes only if an operator holds a former breaker open.
-- A half-open breaker starts probing again.
with locked as materialized (
    select id, name = %(name)s::text as is_current, state, changed_by, change_reason,
        case when state = {{ breaker.half_open }} then pgbroker.clock() else probes_at end as probes_at
    from pgbroker.breaker
    where name = any (%(former_names)s::text[] || %(name)s::text)
      and exists (select from pgbroker.breaker where name = any (%(former_names)s::text[]) and state > {{ breaker.closed }})
    order by name collate "C"
    for no key update
),
source as materialized (
    select * from locked where state > {{ breaker.closed }} order by probes_at is null desc, is_current desc limit 1
),
changes as materialized (
    select locked.id, locked.state as from_state, {{ breaker.open }} as to_state, source.changed_by, source.change_reason, source.probes_at
    from locked, source
    where locked.is_current and not source.is_current
    union all
    select id, state, {{ breaker.closed }}, null, 'replaced by ' || %(name)s::text, null
    from locked
    where not is_current and state > {{ breaker.closed }}
),
changed as (
    update pgbroker.breaker
    set state = to_state, changed_at = pgbroker.clock(), changed_by = changes.changed_by,
        change_reason = changes.change_reason, probes_at = changes.probes_at, probe_ids = '{}'
    from changes
    where breaker.id = changes.id
)
insert into pgbroker.breaker_change (breaker_id, from_state, to_state, actor, reason)
select id, from_state, to_state, changed_by, change_reason
from changes;


-- name: record_breaker_counts
-- purpose: add a worker's failure and success counts to breakers, and open those that reach their threshold
-- params:  ids bigint[] (sorted, unique), and by the same position: failures bigint[], successes bigint[], pauses float8[]
--          (the seconds of a Retry-After, or 0)
-- returns: id, name, whether this opened it, the reason; no row for a breaker that is locked or deleted
-- locks:   breaker rows by id, skipping locked rows; the worker keeps those counts and retries
-- index:   breaker_pkey
-- The sliding window has two halves, the current and the previous one. Late counts go to the half in which they arrive.
-- Nothing is counted while a breaker is open or half-open, because maintenance evaluates its probes instead.
-- A pause opens it in any state, and only ever postpones its probes. One that an operator holds open has none.
with held as materialized (
    select
        *,
        pgbroker.clock() - window_began_at >= window_seconds / 2 * interval '1 second' as is_half_over,
        pgbroker.clock() - window_began_at >= window_seconds * interval '1 second' as is_over,
        (%(failures)s::bigint[])[array_position(%(ids)s::bigint[], id)] as failures,
        (%(successes)s::bigint[])[array_position(%(ids)s::bigint[], id)] as successes,
        (%(pauses)s::float8[])[array_position(%(ids)s::bigint[], id)] as pause
    from pgbroker.breaker
    where id = any (%(ids)s::bigint[])
    order by id
    for no key update skip locked
),
rolled as materialized (
    select
        id, state, failures, pause, failure_count, failure_share, window_seconds, open_seconds,
        case
            when is_over then pgbroker.clock()
            when is_half_over then window_began_at + window_seconds / 2 * interval '1 second'
            else window_began_at
        end as began_at,
        case when is_over then 0 when is_half_over then window_failures else before_failures end as before_failures,
        case when is_over then 0 when is_half_over then window_successes else before_successes end as before_successes,
        case when is_half_over then 0 else window_failures end + failures as now_failures,
        case when is_half_over then 0 else window_successes end + successes as now_successes
    from held
),
tested as materialized (
    select
        *,
        state = {{ breaker.closed }}
            and failures > 0
            and before_failures + now_failures >= failure_count
            and before_failures + now_failures
                >= failure_share * (before_failures + now_failures + before_successes + now_successes) as trips
    from rolled
),
judged as materialized (
    select
        *,
        trips or (pause > 0 and state <> {{ breaker.open }}) as opens,
        pgbroker.clock() + make_interval(secs => greatest(pause, case when trips then open_seconds end)) as opens_until,
        case when trips or pause = 0 then concat(
            before_failures + now_failures, ' of ',
            before_failures + now_failures + before_successes + now_successes, ' calls failed within ',
            window_seconds, ' s'
        ) else concat('a call was answered with a Retry-After of ', round(pause::numeric, 1)::float8, ' s') end as reason
    from tested
),
counted as (
    update pgbroker.breaker as breaker
    set window_began_at = judged.began_at,
        window_failures = judged.now_failures,
        window_successes = judged.now_successes,
        before_failures = judged.before_failures,
        before_successes = judged.before_successes,
        state = case when judged.opens then {{ breaker.open }} else breaker.state end,
        changed_at = case when judged.opens then pgbroker.clock() else breaker.changed_at end,
        changed_by = case when judged.opens then null else breaker.changed_by end,
        change_reason = case when judged.opens then judged.reason else breaker.change_reason end,
        probes_at = case when judged.opens or breaker.probes_at < opens_until then opens_until else breaker.probes_at end,
        probe_ids = '{}'
    from judged
    where breaker.id = judged.id and (judged.state = {{ breaker.closed }} or pause > 0)
    returning breaker.id
),
noted as (
    insert into pgbroker.breaker_change (breaker_id, from_state, to_state, reason)
    select id, state, {{ breaker.open }}, reason
    from judged
    where opens
)
select id, (select name from pgbroker.breaker where breaker.id = judged.id), opens, reason
from judged;


-- name: find_tripped_breakers
-- purpose: lock the open and half-open breakers that need to be evaluated
-- params:  batch bigint
-- returns: id, name, state, queue_id (or null), job_type_ids, probe_count, probe_ids, changed_at, whether its open
--          period is over, whether its probes are overdue, whether no process has declared it for three hours
-- locks:   the breakers' rows, skipping locked rows
-- index:   breaker_tripped
-- Open breakers come first, because evaluating one changes its state. The rest are in random order, so that none
-- starves.
select
    id, name, state, queue_id, job_type_ids, probe_count, probe_ids, changed_at,
    coalesce(probes_at <= pgbroker.clock(), false),
    state = {{ breaker.half_open }} and window_began_at < pgbroker.clock() - greatest(open_seconds, 10) * interval '1 second',
    declared_at < pgbroker.clock() - interval '3 hours'
from pgbroker.breaker
where state > {{ breaker.closed }}
  and (state = {{ breaker.half_open }} or probes_at <= pgbroker.clock() or declared_at < pgbroker.clock() - interval '3 hours')
order by state, random()
limit %(batch)s::bigint
for no key update skip locked;


-- name: find_probe_results
-- purpose: read the results of a half-open breaker's probes
-- params:  ids bigint[], since timestamptz (when it became half-open), queue_id bigint (the guarded queue, or null),
--          is_overdue boolean (give up on probes that no worker has claimed)
-- returns: id, 'passed' | 'failed' | 'waiting' | 'gone' (it won't give a result soon, and must be replaced)
-- index:   job_pkey, execution_pkey
-- 'failed' is checked first, because a job that waits for a retry is pending like one that hasn't run. A claim from
-- before the breaker became half-open isn't a probe, whatever its outcome.
select
    probe.id,
    case
        when (
            select count(*)
            from pgbroker.execution
            where job_id = probe.id
              and outcome in ({{ outcome.failed }}, {{ outcome.timed_out }}, {{ outcome.lost }})
              and finished_at >= %(since)s::timestamptz
              and leased_at >= %(since)s::timestamptz
        ) > 0 then 'failed'
        when live.id is not null then case
            when live.state not in ({{ job.pending }}, {{ job.running }}) then 'gone'
            when live.queue_id is distinct from coalesce(%(queue_id)s::bigint, live.queue_id) then 'gone'
            when live.state = {{ job.pending }} and (
                %(is_overdue)s::boolean
                or (select paused_at from pgbroker.queue where queue.id = live.queue_id) is not null
                or (select quarantined_at from pgbroker.job_type where job_type.id = live.job_type_id) is not null
            ) then 'gone'
            else 'waiting'
        end
        when (
            select state
            from pgbroker.archived_job
            where archived_job.id = probe.id and finished_at >= %(since)s::timestamptz
            order by finished_at desc
            limit 1
        ) = {{ job.completed }} then 'passed'
        else 'gone'
    end
from unnest(%(ids)s::bigint[]) as probe (id)
left join lateral (
    select id, state, queue_id, job_type_id
    from pgbroker.job
    where job.id = probe.id
    offset 0
) as live on true;


-- name: find_probe_errors
-- purpose: list the exception classes of the probes that failed since their breaker became half-open
-- params:  ids bigint[], since timestamptz
-- returns: id, the names of the classes
-- index:   execution_pkey
select probe.id, errors.classes
from unnest(%(ids)s::bigint[]) as probe (id)
cross join lateral (
    select array_agg(error_class) as classes
    from pgbroker.execution
    where job_id = probe.id
      and outcome in ({{ outcome.failed }}, {{ outcome.timed_out }}, {{ outcome.lost }})
      and finished_at >= %(since)s::timestamptz
      and leased_at >= %(since)s::timestamptz
) as errors
where errors.classes is not null;


-- name: choose_probes
-- purpose: choose probe jobs that test whether a breaker's service has recovered, and make them pending
-- params:  breaker_id bigint, queue_id bigint (the guarded queue, or null), job_type_ids bigint[] (the guarded types,
--          may be empty), batch bigint, head bigint (rows scanned), excluded bigint[] (job IDs)
-- returns: id, queue name
-- moves:   parked -> pending
-- locks:   job rows, skipping locked rows
-- index:   job_parked, job_claim, job_pkey
-- A probe must be a job that a live worker would claim: the worker knows its type and serves its queue, the queue isn't
-- paused, and no other open breaker guards it.
-- Jobs that another half-open breaker guards come last, unless they are its probes, so overlapping breakers agree on a
-- job.
-- After a probe that no worker claimed, the next queue is tried.
-- Jobs of a guarded type are parked. The oldest are scanned, and also those after a random time, so that unclaimable
-- jobs don't hide the others for long. This includes jobs parked by an ended quarantine of their type, which nothing
-- else wakes while the breaker is tripped.
-- A probe gets an extra attempt, so failing costs it nothing. Jobs with the fewest attempts come first, so that a job
-- that always fails isn't chosen repeatedly.
with other as materialized (
    select state, queue_id, job_type_ids, probe_ids
    from pgbroker.breaker
    where state > {{ breaker.closed }} and id <> %(breaker_id)s::bigint
),
fleet as materialized (
    select distinct
        queues,
        paused_queues,
        array(
            select id
            from unnest(job_type_ids) as id
            where (%(queue_id)s::bigint is not null or id = any (%(job_type_ids)s::bigint[]))
              and id <> all (array(select id from pgbroker.job_type where quarantined_at is not null))
        ) as job_type_ids
    from pgbroker.worker
    where stopped_at is null and draining_at is null
),
served as materialized (
    select distinct queue.id as queue_id, job_type_id
    from fleet
    cross join lateral jsonb_object_keys(fleet.queues) as share (queue)
    join pgbroker.queue as queue on queue.name = share.queue
    cross join lateral unnest(fleet.job_type_ids) as job_type_id
    where not fleet.paused_queues @> to_jsonb(queue.name)
      and queue.paused_at is null
      and queue.id = coalesce(%(queue_id)s::bigint, queue.id)
),
parked as materialized (
    select looked_at.id
    from (
        select distinct -job_type_id as key from served where job_type_id = any (%(job_type_ids)s::bigint[])
    ) as job_type
    cross join lateral (
        select claim_order as oldest_at
        from pgbroker.job
        where state = {{ job.parked }} and parked_on = job_type.key
        order by claim_order, id
        limit 1
    ) as oldest
    cross join lateral (
        select claim_order as newest_at
        from pgbroker.job
        where state = {{ job.parked }} and parked_on = job_type.key
        order by claim_order desc, id desc
        limit 1
    ) as newest
    cross join lateral (
        (
            select id
            from pgbroker.job
            where state = {{ job.parked }} and parked_on = job_type.key
            order by claim_order, id
            limit 1 + %(head)s::bigint / greatest(cardinality(%(job_type_ids)s::bigint[]), 1)
        )
        union all
        (
            select id
            from pgbroker.job
            where state = {{ job.parked }}
              and parked_on = job_type.key
              and claim_order >= (select oldest_at + random() * (newest_at - oldest_at))
            order by claim_order, id
            limit 1 + %(head)s::bigint / greatest(cardinality(%(job_type_ids)s::bigint[]), 1)
        )
    ) as looked_at
),
waiting as materialized (
    select id from parked
    union
    select unnest(probe_ids) from other
    union
    (
        select id
        from pgbroker.job
        where queue_id = %(queue_id)s::bigint and state = {{ job.pending }}
        order by claim_order, id
        limit %(head)s::bigint
    )
),
fit as materialized (
    select job.id, job.queue_id, job.attempt, guarded.is_unnamed
    from pgbroker.job as job
    cross join lateral (
        select
            coalesce(bool_or(state = {{ breaker.open }}), false) as is_barred,
            coalesce(bool_or(job.id <> all (probe_ids)), false) as is_unnamed
        from other
        where other.queue_id = job.queue_id or job.job_type_id = any (other.job_type_ids)
    ) as guarded
    where job.id = any (array(select id from waiting))
      and (job.queue_id, job.job_type_id) in (select queue_id, job_type_id from served)
      and (job.state not in ({{ job.running }}, {{ job.scheduled }}, {{ job.blocked }}, {{ job.parked }}) or (job.parked_reason in ({{ parked.quarantine }}, {{ parked.breaker }}) and job.parked_on = -job.job_type_id))
      and job.expires_at > pgbroker.clock()
      and (job.sequence_id is null or job.id = {{ sequence_head(job.sequence_id, 0) }})
      and job.id <> all (%(excluded)s::bigint[])
      and not guarded.is_barred
),
ranked as materialized (
    select array(
        select fit.id
        from fit
        cross join (
            select max(queue_id) as queue_id from pgbroker.job where id = any (%(excluded)s::bigint[])
        ) as last
        order by
            is_unnamed, fit.queue_id <= last.queue_id, case when last.queue_id > 0 then fit.queue_id end, fit.attempt, fit.id
        limit %(batch)s::bigint * 4
    ) as ids
),
chosen as materialized (
    select id
    from pgbroker.job
    where id = any ((select ids from ranked)::bigint[]) and state not in ({{ job.running }}, {{ job.scheduled }}, {{ job.blocked }})
    order by array_position((select ids from ranked), id)
    limit %(batch)s::bigint
    for no key update skip locked
),
let_through as (
    update pgbroker.job
    set {{ unpark }}, max_attempts = least(max_attempts + 1, 1000)
    where id = any (array(select id from chosen))
    returning id, queue_id
)
select let_through.id, (select name from pgbroker.queue where queue.id = let_through.queue_id)
from let_through
order by 1;


-- name: set_probes
-- purpose: replace the probes of a half-open breaker, and remove the extra attempt from the jobs that are dropped
-- params:  breaker_id bigint, probe_ids bigint[]
-- returns: id
-- locks:   the breaker's row, which the caller has locked; job rows, skipping locked rows
-- index:   breaker_pkey, job_pkey
-- A half-open breaker counts nothing, so window_began_at records when its probes were chosen. A running job keeps its
-- extra attempt, because it may still fail.
with dropped as materialized (
    select id
    from pgbroker.job
    where id = any (
          array(
              select unnest(probe_ids) from pgbroker.breaker where id = %(breaker_id)s::bigint and state = {{ breaker.half_open }}
          )
      )
      and id <> all (%(probe_ids)s::bigint[])
      and state not in ({{ job.running }})
    for no key update skip locked
),
given_back as (
    update pgbroker.job
    set max_attempts = greatest(max_attempts - 1, attempt + 1)
    where id = any (array(select id from dropped))
)
update pgbroker.breaker
set probe_ids = %(probe_ids)s::bigint[], window_began_at = pgbroker.clock()
where id = %(breaker_id)s::bigint and state = {{ breaker.half_open }}
returning id;


-- name: change_breaker
-- purpose: change a breaker's state and record the change
-- params:  breaker_id bigint, from_state, to_state smallint, actor text (null: automatic), reason text (or null), stays
--          boolean (keep it open until it is closed manually), probe_ids bigint[]
-- returns: id; no row if it is no longer in from_state
-- locks:   the breaker's row
-- index:   breaker_pkey
-- Closing a breaker resets its counters.
with changed as (
    update pgbroker.breaker
    set state = %(to_state)s::smallint,
        changed_at = pgbroker.clock(),
        changed_by = %(actor)s::text,
        change_reason = %(reason)s::text,
        probes_at = case when %(to_state)s::smallint = {{ breaker.open }} and not %(stays)s::boolean then
            pgbroker.clock() + open_seconds * interval '1 second'
        end,
        probe_ids = %(probe_ids)s::bigint[],
        window_began_at = pgbroker.clock(),
        window_failures = case when %(to_state)s::smallint = {{ breaker.closed }} then 0 else window_failures end,
        window_successes = case when %(to_state)s::smallint = {{ breaker.closed }} then 0 else window_successes end,
        before_failures = case when %(to_state)s::smallint = {{ breaker.closed }} then 0 else before_failures end,
        before_successes = case when %(to_state)s::smallint = {{ breaker.closed }} then 0 else before_successes end
    where id = %(breaker_id)s::bigint and state = %(from_state)s::smallint
    returning id
)
insert into pgbroker.breaker_change (breaker_id, from_state, to_state, actor, reason)
select id, %(from_state)s::smallint, %(to_state)s::smallint, %(actor)s::text, %(reason)s::text
from changed
returning breaker_id;


-- name: remove_stale_breakers
-- purpose: delete closed breakers that no process has declared for a day, with their history
-- returns: name
-- locks:   those breaker rows
with removed as (
    delete from pgbroker.breaker
    where state = {{ breaker.closed }} and declared_at < (select pgbroker.clock()) - interval '1 day'
    returning id, name
),
forgotten as (
    delete from pgbroker.breaker_change
    where breaker_id = any (array(select id from removed))
)
select name
from removed;


-- name: lock_breaker
-- purpose: lock a breaker for an operator's action
-- params:  name text
-- returns: id, state, whether it stays open until it is closed manually, job_type_ids, queue_id (or null)
-- locks:   the breaker's row
-- index:   breaker_name_key
select id, state, state = {{ breaker.open }} and probes_at is null, job_type_ids, queue_id
from pgbroker.breaker
where name = %(name)s
for no key update;


-- name: find_breaker_names
-- purpose: list the names of all breakers, to suggest one
-- returns: name
select name
from pgbroker.breaker
order by name;
