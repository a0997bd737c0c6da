-- Whether the table $1 has a row that matches $2. $3: the first column of the index to use
-- EXISTS would discard the order, which selects the index. It is read backward because dead entries collect at its start.
((select true from pgbroker.$1 where $2 order by $3 desc limit 1) is not null)
