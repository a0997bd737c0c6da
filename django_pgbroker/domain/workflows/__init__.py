"""Rules of dependencies and run groups. For enqueue, the turn's settling of endings, and reads."""
