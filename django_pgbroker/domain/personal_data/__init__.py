"""The rules for exporting and erasing the data of a tenant or a person."""
