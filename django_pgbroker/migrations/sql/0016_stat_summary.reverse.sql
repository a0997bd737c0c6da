drop table pgbroker.stat_summary;
