"""A seeded test that draws small services, runs them on real databases, and compares them with a serial execution."""
