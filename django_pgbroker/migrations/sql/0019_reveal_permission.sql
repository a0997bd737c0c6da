-- Only a permission changes. SchemaChange still has to record the version of the schema.
select 1;
