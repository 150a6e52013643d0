"""What scenarios, fault tests and benchmarks share: servers, clusters, clients and assertions."""
