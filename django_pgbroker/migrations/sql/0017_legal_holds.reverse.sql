drop table pgbroker.legal_hold;
