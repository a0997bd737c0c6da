-- Shared fragments for the size of a jsonb value. pg_column_size() only has the size after compression.


-- fragment: is_small
-- Whether the column $1 is known to be small without reading it. PostgreSQL only compresses rows of more than 2 kB.
(pg_column_size($1) <= 8192 and pg_column_compression($1) is null)


-- fragment: largest_size
-- About the most bytes that the column $1 can have, without reading it. pglz shrinks a value 87 times at most.
(pg_column_size($1)::bigint * case when pg_column_compression($1) is null then 1 else 100 end)


-- fragment: value_size
-- The bytes of the column $1. It is only read if it is compressed.
pg_column_size(case when pg_column_compression($1) is null then $1 else $1 #> '{}' end)


-- fragment: estimated_size
-- The size of the column $1, or an upper bound if reading it would be slow. models/sizes.py has the same expression.
coalesce(case when pg_column_size($1) <= 65536 then {{ value_size($1) }} else {{ largest_size($1) }} end, 0)
