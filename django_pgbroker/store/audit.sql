-- The SQL for audit.py: write the audit log.


-- name: write_audit
-- purpose: append an operator's action to the audit log
-- params:  tenant_id bigint (or null), actor, source, action text, target jsonb, reason text (or null),
--          before, after jsonb (or null), count bigint, tenant text (or null)
-- locks:   only the new row
{{ insert_audit_entry(
    coalesce(%(tenant_id)s::bigint, (select id from pgbroker.tenant where name = %(tenant)s::text)),
    %(actor)s::text, %(source)s::text, %(action)s::text, %(target)s::jsonb, %(reason)s::text,
    %(before)s::jsonb, %(after)s::jsonb, %(count)s::bigint
) }};
