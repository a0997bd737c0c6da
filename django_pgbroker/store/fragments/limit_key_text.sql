-- The key that a row of limit_job_type gives a job. $1: the defaults merged with the job's arguments
format(key_pattern, variadic array(
    select {{ key_value($1 -> argument, $1 -> 'pgbroker.types' -> argument) }}
    from (select jsonb_array_elements_text(key_arguments) as argument) as key_parts
))
