"""Fixtures. HEDGEROW_API is the URL of a `hedgerow dev`, and HEDGEROW_TOKEN an admin's token."""

import os
from collections.abc import Iterator

import pytest
from cloud import Cloud
from hedgerow_cinder.client import Client
from relay import Relay


@pytest.fixture(scope="session")
def admin() -> Client:
    return Client([os.environ["HEDGEROW_API"]], os.environ["HEDGEROW_TOKEN"], None, 60)


@pytest.fixture(scope="session")
def relays() -> list[Relay]:
    """The two nodes that the driver knows."""
    return [Relay(os.environ["HEDGEROW_API"]) for _ in range(2)]


@pytest.fixture(scope="session")
def services(tmp_path_factory: pytest.TempPathFactory, admin: Client, relays: list[Relay]) -> Cloud:
    token = admin.request("POST", "/tokens", {"name": "cinder", "role": "operator"})["secret"]
    urls = [relay.url for relay in relays]
    return Cloud(tmp_path_factory.mktemp("cinder"), urls, token)


@pytest.fixture
def cloud(services: Cloud, relays: list[Relay]) -> Iterator[Cloud]:
    yield services
    for relay in relays:
        relay.is_down, relay.is_older, relay.lose = False, False, None
