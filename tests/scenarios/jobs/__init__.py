"""Batch jobs and live data: `marline map`, `work` and `feed`."""
