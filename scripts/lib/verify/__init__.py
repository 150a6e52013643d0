"""scripts/verify: the slices, their last results, and which of them run next."""
