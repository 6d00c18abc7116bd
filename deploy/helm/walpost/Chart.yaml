apiVersion: v2
name: walpost
description: Publishes a PostgreSQL transactional outbox to Kafka and other destinations
type: application
version: 0.8.0
appVersion: "0.8.0"
kubeVersion: ">=1.27.0-0"
