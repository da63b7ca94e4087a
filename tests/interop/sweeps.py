"""Sweeps, of which `make test` runs a small part and `make long` the rest."""

import os

import pytest


def seeded(variable: str, default: range, quick: int = 0) -> pytest.MarkDecorator:
    """Runs a test for each seed of the range, or of FIRST:END in the variable. All but `quick` are long tests."""
    seeds = range(*map(int, os.environ[variable].split(":"))) if variable in os.environ else default
    marked = [pytest.param(seed, marks=[] if seed == quick else pytest.mark.long) for seed in seeds]
    return pytest.mark.parametrize("seed", marked)
