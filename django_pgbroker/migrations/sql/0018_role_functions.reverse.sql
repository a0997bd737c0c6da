do $$
begin
    if to_regprocedure('pgbroker.sees_all_tenants()') is not null then
        raise exception 'Earlier migrations do not support row-level security.'
            using hint = 'Turn TENANCY off and run `manage.py pgbroker_dbroles apply --disable-rls` first.';
    end if;
end
$$;

drop function pgbroker.create_partition, pgbroker.drop_partition, pgbroker.count_queue_depth;
