-- purpose: list the logical replication publications that include pgbroker tables
-- params:
-- returns: name, whether it publishes partitions under their own names, its tables without a replica identity
-- moves:
-- locks:   none
-- index:   the catalogue's own
select
    publication.pubname::text,
    bool_or(relation.relispartition),
    coalesce(
        array_agg(relation.relname::text order by relation.relname) filter (
            where (publication.pubupdate or publication.pubdelete)
              and relation.relkind = 'r'
              and relation.relreplident <> 'f'
              and not exists (
                  select from pg_index
                  where indrelid = relation.oid and (indisreplident or (indisprimary and relation.relreplident = 'd'))
              )
        ),
        '{}'
    )
from pg_publication as publication
join pg_publication_tables as published on published.pubname = publication.pubname and published.schemaname = 'pgbroker'
join pg_class as relation on relation.relname = published.tablename and relation.relnamespace = 'pgbroker'::regnamespace
group by publication.pubname
order by publication.pubname
