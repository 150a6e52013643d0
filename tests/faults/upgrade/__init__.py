"""A rolling upgrade, and the recording of releases."""
