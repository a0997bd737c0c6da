alter table pgbroker.worker drop column wake_groups;
