"""Export and erase the data of a tenant or a person, and place legal holds that prevent erasure."""
