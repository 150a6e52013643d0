"""Units whose keys are in several shards."""
