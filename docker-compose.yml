# A development stack of PostgreSQL, one Kafka broker and walpost. Start it with `docker compose up --build`.
#
#   PostgreSQL    postgres://postgres:postgres@127.0.0.1:15432/app    POSTGRES_PORT
#   Kafka         127.0.0.1:19092                                     KAFKA_PORT
#   status page   http://127.0.0.1:9464                               STATUS_PORT
#
# The variables on the right change the ports. Then write an event, and read it:
#
#   docker compose exec postgres psql -U postgres app -c "INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
#     VALUES ('order', '42', 'OrderPlaced', '{\"total\": 1999}')"
#   docker compose exec kafka /opt/kafka/bin/kafka-console-consumer.sh --bootstrap-server kafka:9092 \
#     --topic outbox.event.order --from-beginning --property print.key=true --property print.headers=true
#
# This file needs Compose 2.23.1 or later, and the build needs 4 GB of memory. To run an image that is already built,
# name it in WALPOST_IMAGE. Without `--no-build`, Compose compiles walpost if it cannot pull that image.
#
#   WALPOST_IMAGE=walpost docker compose up --no-build
#
# `docker compose --profile monitoring up --build` adds Prometheus (http://127.0.0.1:9090) and Grafana
# (http://127.0.0.1:3000). PROMETHEUS_PORT and GRAFANA_PORT change their ports.
name: walpost

services:
  postgres:
    image: postgres:17
    command: ["postgres", "-c", "wal_level=logical"]
    ports: ["127.0.0.1:${POSTGRES_PORT:-15432}:5432"]
    environment:
      POSTGRES_DB: app
      POSTGRES_PASSWORD: postgres
    healthcheck:
      # Probe over TCP, because the image's temporary setup server listens only on the Unix socket.
      test: ["CMD", "pg_isready", "-h", "127.0.0.1", "-U", "postgres", "-d", "app"]
      interval: 2s
      retries: 30

  kafka:
    image: apache/kafka:4.1.0
    ports: ["127.0.0.1:${KAFKA_PORT:-19092}:19092"]
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      # A client connects to the address that the broker advertises, so the host needs a listener of its own.
      KAFKA_LISTENERS: PLAINTEXT://:9092,HOST://:19092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092,HOST://127.0.0.1:${KAFKA_PORT:-19092}
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
    healthcheck:
      # Kafka's own tools would start a JVM for each probe.
      test: ["CMD", "bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/9092"]
      interval: 5s
      retries: 20

  # Creates the outbox table, the publication, the slot and the first checkpoint. Safe to run again.
  init:
    # If this is empty, Compose names the image that it builds.
    image: ${WALPOST_IMAGE:-}
    build:
      context: .
      args: { PROFILE: release }
    command: ["init", "--with-outbox"]
    environment:
      PGPASSWORD: postgres
    configs:
      - source: walpost
        target: /etc/walpost/walpost.toml
    depends_on:
      postgres: { condition: service_healthy }

  walpost:
    image: ${WALPOST_IMAGE:-}
    build:
      context: .
      args: { PROFILE: release }
    restart: unless-stopped
    ports: ["127.0.0.1:${STATUS_PORT:-9464}:9464"]
    environment:
      PGPASSWORD: postgres
    configs:
      - source: walpost
        target: /etc/walpost/walpost.toml
    depends_on:
      init: { condition: service_completed_successfully }
      kafka: { condition: service_healthy }

  prometheus:
    profiles: [monitoring]
    image: prom/prometheus:v3.5.0
    ports: ["127.0.0.1:${PROMETHEUS_PORT:-9090}:9090"]
    volumes:
      - ./deploy/prometheus:/etc/prometheus:ro

  grafana:
    profiles: [monitoring]
    image: grafana/grafana:12.1.0
    ports: ["127.0.0.1:${GRAFANA_PORT:-3000}:3000"]
    environment:
      # Read-only access without a login, and no admin account with a default password.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/walpost.json
    volumes:
      - ./deploy/grafana/provisioning/datasources:/etc/grafana/provisioning/datasources:ro
      - ./deploy/grafana/provisioning/dashboards:/etc/grafana/provisioning/dashboards:ro
      - ./deploy/grafana/dashboards:/etc/grafana/dashboards:ro

configs:
  walpost:
    content: |
      [source]
      url = "postgres://postgres@postgres:5432/app"

      [[outbox]]
      table = "public.outbox"
      layout = "debezium"
      topic = "outbox.event.{route}"
      type_header = "eventType"

      [sink]
      type = "kafka"

      [sink.kafka]
      "bootstrap.servers" = "kafka:9092"

      [sink.topic_creation]
      "default.partitions" = 3
      "default.replication.factor" = 1

      [http]
      listen = "0.0.0.0:9464"
      forwarded_from_loopback = true
