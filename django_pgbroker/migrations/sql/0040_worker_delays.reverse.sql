alter table pgbroker.worker drop column delayed_at;
