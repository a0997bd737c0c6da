-- Replacing a function resets SECURITY DEFINER, which running workers need. It is restored below.
select set_config('pgbroker.definers', coalesce(array_agg(proname), '{}')::text, true)
from pg_proc
where oid in ('pgbroker.trim_history'::regproc, 'pgbroker.prune_audit_log'::regproc) and prosecdef;

-- Delete the executions, the results and the error texts of three sets of jobs. Like drop_partition, it leaves the last
-- day alone, so workers need no UPDATE or DELETE privilege that would let them rewrite history. The setting
-- pgbroker.trim_before can only make it leave more alone.
create or replace function pgbroker.trim_history(executions_of bigint[], results_of bigint[], errors_of bigint[]) returns void
language plpgsql volatile strict
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
as $$
declare
    scope text := coalesce(current_setting('pgbroker.tenants', true), '');
    cutoff timestamptz := least(
        pgbroker.clock() - interval '24 hours', nullif(current_setting('pgbroker.trim_before', true), '')::timestamptz
    );
    held bigint[];
begin
    perform set_config('pgbroker.tenants', '*', true);
    held := array(select tenant_id from pgbroker.legal_hold);
    if held <> '{}' then
        if held && array(
            select tenant_id from pgbroker.execution where job_id = any (executions_of || errors_of)
            union
            select tenant_id from pgbroker.archived_job_finished where id = any (results_of || errors_of)
        ) then
            raise object_not_in_prerequisite_state using message = 'A tenant of these jobs is under a legal hold.';
        end if;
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

-- Delete the old entries among the first `batch` that no legal hold covers, and return their number. Return null if
-- this login may not. An entry without a tenant can be about any tenant, so every hold covers it.
create or replace function pgbroker.prune_audit_log(days integer, batch bigint) returns bigint
language plpgsql volatile strict
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
as $$
declare
    scope text := coalesce(current_setting('pgbroker.tenants', true), '');
    deleted bigint;
    held bigint[];
begin
    if not pg_has_role(session_user, (select relowner from pg_class where oid = 'pgbroker.audit_entry'::regclass), 'member')
        and not exists (select from pgbroker.installation where audit_min_days <= days)
    then
        return null;
    end if;
    perform set_config('pgbroker.tenants', '*', true);
    held := array(select tenant_id from pgbroker.legal_hold);
    delete from pgbroker.audit_entry
    where id = any (array(
        select id from pgbroker.audit_entry where held = '{}' or tenant_id <> all (held) order by id limit batch
    )) and occurred_at < pgbroker.clock() - days * interval '24 hours';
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

-- The position of a task's own pass: a JSON array, empty when the pass is complete. Null in the rows of partitions.
alter table pgbroker.retention_pass add column progress jsonb;
