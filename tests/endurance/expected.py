"""Known faults of the product, which do not fail a run. Remove each entry with its cure.

A signature is as narrow as the fault allows, so that it hides no other one.
"""

import dataclasses
import re


@dataclasses.dataclass
class Signature:
    """Patterns for the whole name of a fault and for a part of its text, and the activities that it must overlap."""

    name: str
    text: str = ""
    during: tuple = ()

    def matches(self, fault):
        is_during = set(self.during) <= set(fault.during)
        return is_during and re.fullmatch(self.name, fault.name) and re.search(self.text, fault.text)


@dataclasses.dataclass
class Expected:
    description: str
    signatures: list


EXPECTED: dict[str, Expected] = {}


def explain(fault):
    """The name of the expected fault that this is an occurrence of, or None."""
    return next((name for name, it in EXPECTED.items() if any(one.matches(fault) for one in it.signatures)), None)
