"""Clusters and the balancer: failover, backups, repair, deployment and monitoring."""
