"""Reads records with the Kafka binding of the CloudEvents SDK, which detects the mode and validates the attributes.

Each input line is a record. Each output line has the event's attributes and its `data`, with the time in milliseconds
and bytes as a list of numbers.
"""

import base64
import json
import sys

from cloudevents.core.bindings.kafka import KafkaMessage, from_kafka_event

for line in sys.stdin.readlines():
    record = json.loads(line)
    headers = {name: base64.b64decode(value) for name, value in record["headers"]}
    event = from_kafka_event(KafkaMessage(headers, None, base64.b64decode(record["value"] or "")))
    time = round(event.get_time().timestamp() * 1000)
    print(json.dumps({**event.get_attributes(), "time": time, "data": event.get_data()}, default=list))
