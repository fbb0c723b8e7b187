"""A Django project whose tables belong to the log, with the admin."""
