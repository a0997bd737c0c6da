"""Rules of schedules: cron, zones, misfires, overlaps, definitions. For the scheduler, its verbs and reads."""
