"""`marline import` and `marline export`."""
