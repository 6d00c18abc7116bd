"""Tests the writer's events. docs/testing-applications.md prepares the database."""

import json
import os
import subprocess
from collections.abc import Iterator
from dataclasses import asdict
from typing import Any
from uuid import uuid4

import psycopg
import pytest

from writer import Order, place


def published() -> list[dict[str, Any]]:
    output = subprocess.check_output(["walpost", "run", "--drain"])
    subprocess.check_call(["walpost", "wait"])
    return [json.loads(line) for line in output.splitlines()]


@pytest.fixture
def database() -> Iterator[psycopg.Connection]:
    published()  # Discards the events of earlier tests.
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as connection:
        yield connection


def test_commit_publishes_the_event(database: psycopg.Connection) -> None:
    order = Order(str(uuid4()), "bolt", 5)

    place(database, order)

    [event] = published()
    assert event["topic"] == "outbox.event.order"
    assert event["key"] == order.order_id
    assert json.loads(event["value"]) == asdict(order)


def test_rollback_publishes_nothing(database: psycopg.Connection) -> None:
    with pytest.raises(RuntimeError), database.transaction():
        place(database, Order(str(uuid4()), "bolt", 5))
        raise RuntimeError("the payment failed")

    assert published() == []
