"""A marketplace on Waltz's entities, FastAPI and SQLAlchemy."""
