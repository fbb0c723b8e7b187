"""The Django application of the consumer."""
