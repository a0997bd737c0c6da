"""Detect problems, describe them, and send the descriptions by email and to webhooks."""
