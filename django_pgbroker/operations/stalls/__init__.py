"""Find and describe due jobs that no worker starts, whatever the cause."""
