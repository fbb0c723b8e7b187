"""The tests of the marketplace. Only `test_marketplace.py` runs without a node."""
