"""JSON documents and search."""
