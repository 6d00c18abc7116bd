"""Publishes events with Google's client, and prints how many seconds that took.

The argument is the topic's full name. Each line of the input has an ID, a key and a payload between tabs.
"""

import sys
import time
from collections import deque
from concurrent.futures import Future

from google.cloud.pubsub_v1 import PublisherClient
from google.cloud.pubsub_v1.types import BatchSettings, PublisherOptions

# Pub/Sub's limit, which walpost uses too. The client's default is 100.
MESSAGES_PER_REQUEST = 1000

# The client starts a thread for each request, so distinct keys need a limit.
MAX_UNACKNOWLEDGED = 2000


def main(topic: str) -> None:
    client = PublisherClient(
        BatchSettings(max_messages=MESSAGES_PER_REQUEST),
        PublisherOptions(enable_message_ordering=True),
    )
    # This call opens the connection before the clock starts.
    client.get_topic(topic=topic)

    started = time.perf_counter()
    unacknowledged: deque[Future[str]] = deque()
    for line in sys.stdin:
        event_id, key, payload = line.rstrip("\n").split("\t")
        if len(unacknowledged) == MAX_UNACKNOWLEDGED:
            unacknowledged.popleft().result()
        unacknowledged.append(client.publish(topic, payload.encode(), ordering_key=key, id=event_id))
    for future in unacknowledged:
        future.result()
    print(time.perf_counter() - started)


if __name__ == "__main__":
    main(sys.argv[1])
