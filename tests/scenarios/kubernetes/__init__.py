"""The Helm chart: its values, and its pods under a real control plane."""
