-- The ID of a row of limit_key, which is a positive hash. It is null if the key is null.
-- $1: the limit's ID, or 0 for a sequence, $2: the tenant's ID, or 0 if tenants share the key, $3: the key
hashtextextended(($1)::text || ':' || ($2)::text || ':' || ($3), 0) & 9223372036854775807
