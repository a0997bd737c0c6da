-- Count the matches among a bounded number of rows, and return whether that bound covered all rows.
-- Nothing is sorted or materialized: rows stream through both limits, whatever they carry.
-- $1: the table, with a WHERE clause if an index serves it, $2: the filter
select
    (
        select count(*)
        from (
            select 1
            from (select * from $1 limit %(rows)s::bigint) as looked_at
            where $2
            limit %(most)s::bigint + 1
        ) as matching
    ),
    (select count(*) from (select 1 from $1 limit %(rows)s::bigint) as all_of_them) < %(rows)s::bigint
