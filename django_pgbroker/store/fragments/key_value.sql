-- The text of an argument in a limit's key. As in domain/typed/identity.py, numbers and decimals lose their trailing zeros,
-- and times are in UTC, at any depth. The patterns only let through text that can be cast, so no payload can break a claim.
-- $1: the value as jsonb, $2: its stored type, or null
case
    when jsonb_typeof($1) = 'string' and (($2)::text ~ '"(decimal|datetime)"') is not true then ($1) #>> '{}'
    when translate(($1)::text, '.:E-', '') = ($1)::text then ($1) #>> '{}'
    else (
        select btrim(string_agg(
            case
                when token[1] ~ '^"?-?[0-9]{1,99}([.][0-9]{1,99})?(E[+-][0-9]{1,2})?"?$' and token[1] ~ '[-.E]' then
                    replace(token[1], btrim(token[1], '"'), trim_scale(btrim(token[1], '"')::numeric)::text)
                when token[1] ~ (
                    '^"[1-8][0-9]{3}-(0[1-9]|1[0-2])-[0-3][0-9]T[0-2][0-9](:[0-5][0-9]){2}([.][0-9]{6})?'
                    '(Z|[+-][0-2][0-9](:[0-5][0-9]){1,2})"$'
                ) then
                    '"' || to_char(
                        (substr(token[1], 2, 7) || '-01')::timestamp + make_interval(days => substr(token[1], 10, 2)::int - 1)
                            + substr(token[1], 13, 8)::interval
                            - coalesce(substring(substr(token[1], 21) from '[+-][0-9:]+'), '00:00')::interval,
                        'YYYY-MM-DD"T"HH24:MI:SS'
                    ) || coalesce(substring(token[1] from '[.][0-9]+'), '') || '+00:00"'
                else token[1]
            end,
            '' order by token_number
        ), '"')
        from regexp_matches(($1)::text, E'"(?:[^"\\\\]|\\\\.)*"|[-0-9.]+|[^-0-9."]+', 'g')
            with ordinality as tokens (token, token_number)
    )
end
