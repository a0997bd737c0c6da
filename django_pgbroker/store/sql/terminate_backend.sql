-- purpose: terminate the backend of a connection that this worker has lost, and wait for it to exit
-- params:  process_id bigint
-- returns: whether it has exited; no row if it already had
-- moves:
-- locks:   none
-- index:
-- Comparing application_name with this connection's guards against a reused process ID.
select pg_terminate_backend(pid, 5000)
from pg_stat_activity
where pid = %(process_id)s::bigint
  and pid <> pg_backend_pid()
  and datname = current_database()
  and usename = current_user
  and application_name = current_setting('application_name')
