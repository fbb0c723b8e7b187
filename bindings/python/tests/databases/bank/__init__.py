"""A Django service in four releases: on plain tables, paused, and on Waltz with two versions of its read model."""
