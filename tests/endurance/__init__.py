"""The endurance run: all features at once on nodes that are full. docs/internals/endurance.md describes it."""
