drop table pgbroker.revocation;
