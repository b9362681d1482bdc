import pytest
from scene import SUITES
from site_under_test import site

__all__ = ["site", "suite"]


@pytest.fixture(params=SUITES)
def suite(request: pytest.FixtureRequest) -> str:
    return str(request.param)
