"""A small project that runs jobs under one of many database configurations."""
