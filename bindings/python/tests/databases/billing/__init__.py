"""A Django project with a timer, a worker, a recurring job and erasure. `test_django_project.py` runs it."""
