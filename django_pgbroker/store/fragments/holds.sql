-- Shared fragments for legal holds. Call lock_holds() before a statement that deletes rows.


-- fragment: has_legal_holds
-- Whether any tenant is under a legal hold.
exists (select from pgbroker.legal_hold)


-- fragment: is_held
-- Whether a tenant is under a legal hold. The holds are read once per statement, and IS TRUE keeps the planner from
-- choosing an index on the tenant.
-- $1: the tenant's ID
(($1 = any (array(select hold.tenant_id from pgbroker.legal_hold as hold))) is true)
