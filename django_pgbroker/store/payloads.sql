-- The SQL for payloads.py: update the external files, encrypted arguments and upcast headers of stored payloads.


-- fragment: payload_folder
-- The folder in PAYLOAD_STORAGE that this database shares with its copies. Times there are real ones: with
-- pgbroker.clock(), a test that moves the clock on a copy would take the original's files for expired.
'pgbroker/' || to_hex(coalesce((select key_salt from pgbroker.installation where id = 1), 0))


-- fragment: payload_owner
-- Differs in every copy. A dump or a template has other OIDs, and a physical copy has another server.
left(encode(sha256(convert_to(concat_ws(
    ' ',
    'pgbroker.installation'::regclass::oid,
    (select oid from pg_database where datname = current_database()),
    extract(epoch from pg_postmaster_start_time())
), 'UTF8')), 'hex'), 16)


-- name: name_payload_file
-- purpose: choose a name for the file with a job's arguments, which records the job, the transaction and the owner
-- params:  id bigint
-- returns: the name
-- index:   installation_pkey
select {{ payload_folder }} || '/' || %(id)s::bigint || '-' || pg_current_xact_id()::text || '-'
    || {{ payload_owner }} || '_' || floor(extract(epoch from clock_timestamp()))::bigint || '_'
    || replace(gen_random_uuid()::text, '-', '') || '.json';


-- name: has_payload_placeholder
-- purpose: check whether a payload has this enqueue's placeholder; a duplicate may have kept its earlier arguments
-- params:  id bigint, placeholder text
-- returns: one row if it does
-- index:   job_payload_pkey
select true
from pgbroker.job_payload
where job_id = %(id)s::bigint and arguments ->> 'pgbroker.file' = %(placeholder)s::text;


-- name: set_payload_file
-- purpose: record the name of the file with a job's arguments
-- params:  id bigint, name text
-- locks:   the payload, which the caller's transaction has just written
-- index:   job_payload_pkey
update pgbroker.job_payload
set arguments = arguments || jsonb_build_object('pgbroker.file', %(name)s::text)
where job_id = %(id)s::bigint;


-- name: find_payload_folder
-- purpose: find this database's folder in PAYLOAD_STORAGE, and the oldest transaction that may still commit
-- returns: the folder, this database as an owner of files, the time in seconds, a transaction ID
-- index:   installation_pkey
select
    {{ payload_folder }}, {{ payload_owner }}, floor(extract(epoch from clock_timestamp()))::bigint,
    pg_snapshot_xmin(pg_current_snapshot())::text::bigint;


-- name: find_payload_files
-- purpose: find the files that live and archived jobs use
-- params:  ids bigint[]
-- returns: the file's name
-- index:   job_pkey, job_payload_pkey, archived_job_pkey
select arguments ->> 'pgbroker.file' from ({{ stored_jobs(%(ids)s::bigint[]) }}) as stored where arguments ? 'pgbroker.file';


-- name: find_sensitive_jobs
-- purpose: list the next live or finished jobs by ID, in one snapshot, and whether each can have sensitive arguments
-- params:  after bigint, batch bigint, job_types text[] (those that declare sensitive arguments)
-- returns: id, tenant_id, is_sensitive
-- index:   job_pkey, archived_job_pkey
select
    id,
    tenant_id,
    arguments ? 'pgbroker.encrypted'
        or job_type_id = any (array(select id from pgbroker.job_type where name = any (%(job_types)s::text[])))
from (
    (
        select id, tenant_id, job_type_id, (select arguments from pgbroker.job_payload where job_id = job.id) as arguments
        from pgbroker.job
        where id > %(after)s::bigint
        order by id
        limit %(batch)s::bigint
    )
    union all
    (
        select id, tenant_id, job_type_id, arguments
        from pgbroker.archived_job
        where id > %(after)s::bigint
        order by id
        limit %(batch)s::bigint
    )
) as found
order by id
limit %(batch)s::bigint;


-- name: reencrypt_archived_job
-- purpose: replace the arguments of a finished job with the same ones under another key
-- params:  id bigint, arguments jsonb
-- returns: id
-- locks:   the archived row, which the caller has locked
-- index:   archived_job_pkey
update pgbroker.archived_job set arguments = %(arguments)s::jsonb where id = %(id)s::bigint returning id;


-- name: set_upcast_header
-- purpose: store the upcast arguments that the limits of a running job read
-- params:  id bigint, token bigint, header jsonb
-- locks:   the payload's row, and KEY SHARE on the job's, so that the claim can't end during the write
-- index:   job_running, job_payload_pkey
update pgbroker.job_payload
set headers = coalesce(headers, '{}') || %(header)s::jsonb
where job_id = (
    select id
    from pgbroker.job
    where id = %(id)s::bigint and state = {{ job.running }} and lease_token = %(token)s::bigint
    for key share
);
