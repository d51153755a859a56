import pytest

from tests.oidc.company import Company


@pytest.fixture(scope="module")
def company(tmp_path_factory):
    with Company(tmp_path_factory.mktemp("company")).running() as made:
        yield made
