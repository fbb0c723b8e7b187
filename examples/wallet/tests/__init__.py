"""The wallet's tests. They need no node and no PostgreSQL."""
