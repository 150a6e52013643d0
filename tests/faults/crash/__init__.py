"""One node: kills, power failures, and disks that fail."""
