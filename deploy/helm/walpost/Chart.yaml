apiVersion: v2
name: walpost
description: Publishes a PostgreSQL transactional outbox to Kafka and other destinations
type: application
version: 0.1.1
appVersion: "0.1.1"
kubeVersion: ">=1.27.0-0"
home: https://github.com/walpost/walpost
