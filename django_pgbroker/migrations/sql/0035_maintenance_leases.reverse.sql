alter table pgbroker.worker drop column maintains_until;
alter table pgbroker.worker drop column maintenance_group;
