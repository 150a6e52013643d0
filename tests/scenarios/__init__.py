"""Tests of real processes as their clients see them. tests/conftest.py runs the `@scenario` functions."""
