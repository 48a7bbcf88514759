"""The tables of the suite `mutations` follow the code when a file moves."""

import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]
AREAS = tomllib.loads((ROOT / "tests/mutations/areas.toml").read_text()).values()


def test_the_areas_name_existing_modules_and_unit_tests():
    tests = {path for area in AREAS for path in area["tests"]}
    modules = {path for area in AREAS for path in area["modules"]}
    assert {path for path in tests | modules if not (ROOT / path).exists()} == set()
    assert {path for path in tests if not path.startswith("tests/unit/")} == set()


def test_reviewed_mutants_belong_to_an_area():
    recorded = tomllib.loads((ROOT / "tests/mutations/reviewed.toml").read_text())
    assert recorded.keys() <= {path for area in AREAS for path in area["modules"]}
