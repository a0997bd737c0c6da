-- Shared fragments for writing the audit log.


-- fragment: audit_action
-- insert_audit_entry for an action on one object. The statement takes the parameters actor, source and reason.
-- $1: action, $2: target, $3: before, $4: after
{{ insert_audit_entry(null, %(actor)s::text, %(source)s::text, $1, $2, %(reason)s::text, $3, $4, 1) }}


-- fragment: insert_audit_entry
-- Append an audit entry for each row of the FROM clause that follows, or one entry if there is none.
-- $1: tenant_id, $2: actor, $3: source, $4: action, $5: target, $6: reason, $7: before, $8: after, $9: count
insert into pgbroker.audit_entry (tenant_id, actor, source, action, target, reason, before, after, count)
select $1, $2, $3, $4, $5, $6, $7, $8, $9
