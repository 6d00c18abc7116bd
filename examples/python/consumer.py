"""Reserves stock once for each order, however often its event arrives."""

import json
import os
from contextlib import closing

import psycopg
from confluent_kafka import Consumer, KafkaException, Message

RECEIVE = "SELECT walpost_inbox.receive('inventory', %s)"
RESERVE = """
    INSERT INTO reservations (order_id, sku, quantity)
    VALUES (%(order_id)s, %(sku)s, %(quantity)s)
"""


def header(record: Message, name: str) -> str:
    value = dict(record.headers() or []).get(name)
    if not isinstance(value, bytes):
        raise ValueError(f"the record at offset {record.offset()} has no {name} header")
    return value.decode()


def handle(database: psycopg.Connection, record: Message) -> None:
    message_id = header(record, "id")
    # The ID and the reservation commit or roll back together.
    with database.transaction():
        [(delivery,)] = database.execute(RECEIVE, (message_id,)).fetchall()
        if delivery == "first" and header(record, "event_type") == "OrderPlaced":
            database.execute(RESERVE, json.loads(record.value() or b""))
    print(f"{message_id}: {delivery}", flush=True)


def main() -> None:
    config: dict[str, str | bool] = {
        "bootstrap.servers": os.environ["KAFKA_BROKERS"],
        "group.id": os.environ.get("KAFKA_GROUP", "inventory"),
        "auto.offset.reset": "earliest",
        "enable.auto.offset.store": False,
    }
    with (
        psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as database,
        closing(Consumer(config)) as consumer,
    ):
        consumer.subscribe([os.environ.get("KAFKA_TOPIC", "outbox.event.order")])
        while True:
            record = consumer.poll(timeout=1.0)
            if record is None:
                continue
            if error := record.error():
                raise KafkaException(error)
            handle(database, record)
            # The client commits only stored offsets, so a failed record arrives again.
            consumer.store_offsets(record)


if __name__ == "__main__":
    main()
