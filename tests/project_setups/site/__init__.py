"""A small project. The variable ``SCENARIO_SETUP`` names its setup, and its own data is in Django's groups."""
