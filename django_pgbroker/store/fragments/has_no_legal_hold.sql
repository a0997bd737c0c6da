-- Tenants share partitions, so any legal hold pauses retention for all of them.
not exists (select from pgbroker.legal_hold)
