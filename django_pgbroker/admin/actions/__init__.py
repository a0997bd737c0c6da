"""Operator actions in the admin: their buttons, targets, forms and confirmation pages."""
