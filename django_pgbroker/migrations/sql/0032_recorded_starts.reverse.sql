alter table pgbroker.job drop column last_cause;
alter table pgbroker.worker drop column at_most_once_type_ids;
