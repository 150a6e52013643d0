"""Faults of the product that the harness has seen during the current test. Such a test gets no second try."""

PANIC = "panicked at"
seen = []


def note_end(name, code, log):
    """Notes how a process has ended. `code`: its exit code, or None if it ran until the test ended it."""
    if PANIC in log:
        seen.append(f"{name} has panicked")
    elif code:
        seen.append(f"{name} has exited with code {code}")
