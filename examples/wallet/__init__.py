"""A wallet service on Waltz, FastAPI and SQLAlchemy."""
