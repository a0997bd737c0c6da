-- The SQL for alerts.py: store the state of alerts, and track their delivery to each channel.


-- name: list_alerts
-- purpose: read the state of all alerts except those of error groups, which find_failing_groups reads
-- returns: kind, subject, details, occurred_at, raised_at
select kind, subject, details, occurred_at, raised_at
from pgbroker.alert
where not details ? 'fingerprint';


-- name: save_alerts
-- purpose: store the state of alerts; the caller holds the maintenance task's lock
-- params:  alerts text (a JSON array of objects with the table's columns), now timestamptz, channels text[]
-- locks:   alert rows
-- index:   alert_pkey
-- An alert that was raised now becomes unsent for every channel.
insert into pgbroker.alert as stored (kind, subject, details, occurred_at, raised_at, unsent)
select
    kind, subject, details, occurred_at, raised_at,
    case when raised_at = %(now)s::timestamptz then to_jsonb(%(channels)s::text[]) else '[]' end
from jsonb_to_recordset(%(alerts)s::text::jsonb)
    as given (kind text, subject text, details jsonb, occurred_at timestamptz, raised_at timestamptz)
on conflict (kind, subject) do update
set details = excluded.details,
    occurred_at = excluded.occurred_at,
    raised_at = excluded.raised_at,
    unsent = case when excluded.unsent = '[]' then stored.unsent else excluded.unsent end;


-- name: list_unsent_alerts
-- purpose: read the alerts that a channel has not received
-- params:  channel text, kinds text[], days int (the age at which an alert is dropped), batch bigint
-- returns: kind, subject, details, occurred_at, raised_at
-- index:   alert_unsent
select kind, subject, details, occurred_at, raised_at
from pgbroker.alert
where unsent <> '[]'
  and raised_at > (select pgbroker.clock() - %(days)s::int * interval '1 day')
  and unsent ? %(channel)s::text
  and kind = any (%(kinds)s::text[])
order by raised_at
limit %(batch)s::bigint;


-- name: find_paused_channel
-- purpose: find whether a channel is paused
-- params:  channel text
-- returns: name; no row if it isn't
-- index:   alert_channel_pkey
select name from pgbroker.alert_channel where name = %(channel)s::text and paused_until > pgbroker.clock();


-- name: pause_alert_channel
-- purpose: reserve a channel for one message; the caller holds the maintenance task's lock
-- params:  channel text, shortest float8 (seconds), longest float8 (seconds)
-- locks:   the channel's row
-- index:   alert_channel_pkey
-- The pause doubles with each message or retry, and starts over once the channel has been unused for as long again.
insert into pgbroker.alert_channel (name, paused_until, pause)
select %(channel)s::text, pgbroker.clock() + pause, pause
from least(
    coalesce(
        (select 2 * pause from pgbroker.alert_channel where name = %(channel)s::text and paused_until + pause > pgbroker.clock()),
        %(shortest)s::float8 * interval '1 second'
    ),
    %(longest)s::float8 * interval '1 second'
) as pause
on conflict (name) do update set paused_until = excluded.paused_until, pause = excluded.pause;


-- name: extend_alert_pause
-- purpose: keep a channel paused for as long as its server asked
-- params:  channel text, seconds float8
-- locks:   the channel's row
-- index:   alert_channel_pkey
update pgbroker.alert_channel
set paused_until = greatest(paused_until, pgbroker.clock() + %(seconds)s::float8 * interval '1 second')
where name = %(channel)s::text;


-- name: offer_alert_channel
-- purpose: record that the attempt for which a channel was paused has failed, so that another process can try at once
-- params:  channel text
-- locks:   the row of the offer
-- index:   alert_channel_pkey
-- The offer is a copy of the channel's row. It is valid until that changes, as it does with any release's next attempt.
insert into pgbroker.alert_channel (name, paused_until, pause)
select 'failed ' || name, paused_until, pause from pgbroker.alert_channel where name = %(channel)s::text
on conflict (name) do update set paused_until = excluded.paused_until, pause = excluded.pause;


-- name: take_over_alert_channel
-- purpose: reserve a paused channel that was offered, without doubling its pause; the caller holds the maintenance task's lock
-- params:  channel text
-- returns: nothing; no row is changed without a valid offer
-- locks:   the channel's row
-- index:   alert_channel_pkey
update pgbroker.alert_channel
set paused_until = pgbroker.clock() + pause
where name = %(channel)s::text
  and paused_until = (select paused_until from pgbroker.alert_channel where name = 'failed ' || %(channel)s::text);


-- name: mark_alerts_sent
-- purpose: record that a channel has received alerts, unless they were raised again meanwhile
-- params:  channel text, and by position: kinds text[], subjects text[], raised_at timestamptz[]
-- locks:   alert rows; the caller holds the maintenance task's lock
-- index:   alert_pkey
update pgbroker.alert
set unsent = unsent - %(channel)s::text
where ctid = any (array(
    select (
        select ctid from pgbroker.alert as stored
        where stored.kind = sent.kind and stored.subject = sent.subject and stored.raised_at = sent.raised_at
    )
    from unnest(%(kinds)s::text[], %(subjects)s::text[], %(raised_at)s::timestamptz[]) as sent (kind, subject, raised_at)
));


-- name: prune_alerts
-- purpose: delete old alerts and unused channels; the caller holds the maintenance task's lock
-- params:  days int
-- locks:   alert and channel rows
-- index:   error_group_pkey
-- The row of an error group is kept as long as the group, so that the error is recognized if it returns.
with channels as (
    delete from pgbroker.alert_channel where paused_until < pgbroker.clock() - %(days)s::int * interval '1 day'
)
delete from pgbroker.alert
where greatest(occurred_at, raised_at, '-infinity') < pgbroker.clock() - %(days)s::int * interval '1 day'
  and (
      select (select true from pgbroker.error_group where error_group.fingerprint = wanted.fingerprint)
      from (select (details ->> 'fingerprint')::bigint as fingerprint offset 0) as wanted
  ) is null;
