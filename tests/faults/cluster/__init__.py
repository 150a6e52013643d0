"""Three nodes: kills, pauses, restarts and partitions."""
