"""The HTTP gateway and the page of a node."""
