"""Rules for schedules: definitions, cron expressions, time zones, misfires and overlaps."""
