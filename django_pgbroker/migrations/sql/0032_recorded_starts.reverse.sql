alter table pgbroker.job drop column snooze_cause;
alter table pgbroker.worker drop column at_most_once_type_ids;
