"""Real nodes under load, with injected faults."""
