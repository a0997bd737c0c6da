-- An array of the type $2 that an earlier statement of this transaction left in the setting $1.
(select nullif(current_setting($1, true), '')::$2)::$2
