-- When a slow transfer last kept the worker from starting jobs and recording their outcomes.
alter table pgbroker.worker add column delayed_at timestamptz;
