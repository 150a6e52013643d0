"""SQL over files and keys."""
