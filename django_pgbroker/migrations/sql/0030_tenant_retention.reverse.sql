-- Replacing a function resets SECURITY DEFINER, which running workers need. It is restored below.
select set_config('pgbroker.definers', coalesce(array_agg(proname), '{}')::text, true)
from pg_proc
where oid in ('pgbroker.trim_history'::regproc, 'pgbroker.prune_audit_log'::regproc) and prosecdef;

-- Delete the executions, the results and the error texts of three sets of jobs. Like drop_partition, it leaves the last
-- day alone, so workers need no UPDATE or DELETE privilege that would let them rewrite history.
create or replace function pgbroker.trim_history(executions_of bigint[], results_of bigint[], errors_of bigint[]) returns void
language plpgsql volatile strict
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
as $$
declare
    scope text := coalesce(current_setting('pgbroker.tenants', true), '');
    cutoff timestamptz := pgbroker.clock() - interval '24 hours';
begin
    perform set_config('pgbroker.tenants', '*', true);
    if exists (select from pgbroker.legal_hold) then
        raise object_not_in_prerequisite_state using message = 'Retention is paused by a legal hold.';
    end if;
    delete from pgbroker.execution where job_id = any (executions_of) and finished_at < cutoff;
    -- A completed job with a reason and no result raises ResultNotStored, in earlier releases too.
    update pgbroker.archived_job_finished set result = null, reason = 'deleted by retention'
    where id = any (results_of) and finished_at < cutoff and result is not null;
    update pgbroker.archived_job_finished set error_message = null
    where id = any (errors_of) and finished_at < cutoff and error_message is not null;
    update pgbroker.execution set error_message = null, traceback = null
    where job_id = any (errors_of) and finished_at < cutoff and num_nonnulls(error_message, traceback) > 0;
    perform set_config('pgbroker.tenants', scope, true);
end
$$;

-- Delete the old entries among the first `batch`, and return their number. Return null if this login may not.
create or replace function pgbroker.prune_audit_log(days integer, batch bigint) returns bigint
language plpgsql volatile strict
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
as $$
declare
    scope text := coalesce(current_setting('pgbroker.tenants', true), '');
    deleted bigint;
begin
    if not pg_has_role(session_user, (select relowner from pg_class where oid = 'pgbroker.audit_entry'::regclass), 'member')
        and not exists (select from pgbroker.installation where audit_min_days <= days)
    then
        return null;
    end if;
    perform set_config('pgbroker.tenants', '*', true);
    delete from pgbroker.audit_entry
    where id = any (array(select id from pgbroker.audit_entry order by id limit batch))
        and occurred_at < pgbroker.clock() - days * interval '24 hours'
        and not exists (select from pgbroker.legal_hold);
    get diagnostics deleted = row_count;
    perform set_config('pgbroker.tenants', scope, true);
    return deleted;
end
$$;

do $$
declare
    name text;
begin
    foreach name in array current_setting('pgbroker.definers')::text[] loop
        execute format('alter function pgbroker.%I security definer', name);
    end loop;
end
$$;

delete from pgbroker.retention_pass where progress is not null;
alter table pgbroker.retention_pass drop column progress;
