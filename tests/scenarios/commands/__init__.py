"""The commands, their replies and their limits, on a standalone node and through a follower."""
