"""What the Python tests and measurements share: nodes, PostgreSQL servers, a TCP proxy, and bounded waits.

It needs only the standard library. The pytest suites name this package's folder in their `pythonpath`, and
`bindings/test build` adds the folder to its virtual environment, for scripts.
"""
