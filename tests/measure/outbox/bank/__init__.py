"""The Django app of `django_service.py`."""
