"""Stands for a slow call to another system."""

import sys


def call():
    print("calling", flush=True)
    sys.stdin.readline()
