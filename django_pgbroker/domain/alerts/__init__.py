"""The kinds of alerts, their setting, and the rules for when to raise them."""
