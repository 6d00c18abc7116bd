"""Writes a message with django-outbox-pattern, or prints those that its consumer receives."""

import os
import sys
from urllib.parse import urlparse

import django
from django.conf import settings
from django.core.management import call_command
from django_outbox_pattern.payloads import Payload

URL = urlparse(os.environ["DATABASE_URL"])


def show(payload: Payload) -> None:
    payload.save()
    print("received", payload.message.msg_id, payload.body, flush=True)


def main() -> None:
    database = {"NAME": URL.path[1:], "USER": URL.username, "HOST": URL.hostname, "PORT": URL.port}
    settings.configure(
        DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **database}},
        INSTALLED_APPS=["django_outbox_pattern"],
        DJANGO_OUTBOX_PATTERN={"DEFAULT_STOMP_HOST_AND_PORTS": [("127.0.0.1", int(os.environ["STOMP_PORT"]))]},
        REQUEST_ID_CONFIG={},
    )
    django.setup()
    if sys.argv[1] == "consume":
        call_command("subscribe", "__main__.show", "/topic/orders.v1")
        return
    from django_outbox_pattern.models import Published

    call_command("migrate", verbosity=0)
    Published.objects.create(destination="/topic/orders", version="v1", body={"order": int(sys.argv[2])})


if __name__ == "__main__":
    main()
