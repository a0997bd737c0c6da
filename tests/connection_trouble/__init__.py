"""Jobs and tasks on real workers, while a database refuses them or a pool is full."""
