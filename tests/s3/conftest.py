"""Fixtures: a client of the first node, and a new bucket for each test."""

import itertools
import socket

import pytest
from harness import DOMAIN, client

NUMBERS = itertools.count()


@pytest.fixture(autouse=True)
def resolve_the_domain_to_loopback(monkeypatch):
    resolve = socket.getaddrinfo

    def to_loopback(host, *rest, **options):
        assert host == "127.0.0.1" or host.endswith(DOMAIN), host
        return resolve("127.0.0.1", *rest, **options)

    monkeypatch.setattr(socket, "getaddrinfo", to_loopback)


@pytest.fixture(scope="session")
def s3():
    return client()


@pytest.fixture
def bucket(s3):
    name = f"bucket-{next(NUMBERS)}"
    s3.create_bucket(Bucket=name)
    return name
