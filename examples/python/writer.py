"""Writes an order and its event in one transaction."""

import argparse
import os
from dataclasses import asdict, dataclass

import psycopg
from psycopg.types.json import Jsonb

ENQUEUE = """
    SELECT walpost.enqueue(
        aggregate_type => 'order',
        aggregate_id   => %s,
        event_type     => 'OrderPlaced',
        payload        => %s)
"""


@dataclass(frozen=True)
class Order:
    order_id: str
    sku: str
    quantity: int


def place(database: psycopg.Connection, order: Order) -> None:
    with database.transaction():
        database.execute(
            "INSERT INTO orders (id, sku, quantity) VALUES (%s, %s, %s)",
            (order.order_id, order.sku, order.quantity),
        )
        database.execute(ENQUEUE, (order.order_id, Jsonb(asdict(order))))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("order_id")
    parser.add_argument("sku")
    parser.add_argument("quantity", type=int)
    args = parser.parse_args()

    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as database:
        place(database, Order(args.order_id, args.sku, args.quantity))


if __name__ == "__main__":
    main()
