"""Users, permissions, credentials, secrets and TLS."""
