drop table pgbroker.celery_message, pgbroker.celery_subscription;
alter table pgbroker.job drop column succeeded_token;
alter table pgbroker.worker drop column is_celery;
