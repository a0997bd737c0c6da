-- The step and start of a chart's range. $1: seconds per step, $2: steps
select step, date_bin(step, pgbroker.clock(), 'epoch') - ($2 - 1) * step as start
from (select $1 * interval '1 second' as step) as given
