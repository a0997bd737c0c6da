drop table pgbroker.alert, pgbroker.alert_channel;
