"""Prometheus metrics and the backlog for autoscalers, served on the health port and by the monitoring views."""
