-- Whether the handler of the row "job" has ever been called, or is about to be.
(state = {{ job.running }} or attempt + snoozes + interruptions + lapses > 0 or is_tracked)
