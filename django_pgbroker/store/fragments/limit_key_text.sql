-- The key that a row of limit_job_type gives a job. $1: the defaults merged with the job's arguments
format(key_pattern, variadic array(select $1 ->> jsonb_array_elements_text(key_arguments)))
