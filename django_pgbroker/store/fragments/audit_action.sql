-- insert_audit_entry for an action on one object. The statement takes the parameters actor, source and reason.
-- $1: action, $2: target, $3: before, $4: after
{{ insert_audit_entry(null, %(actor)s::text, %(source)s::text, $1, $2, %(reason)s::text, $3, $4, 1) }}
