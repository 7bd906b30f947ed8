"""The fixture of the tests, which `cargo xtask e2e ansible` runs in its folder."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from controller import Controller


@pytest.fixture(scope="session")
def controller() -> Iterator[Controller]:
    made = Controller(Path.cwd())
    yield made
    made.close()
