//! The destinations other than Kafka.

mod aws;
mod contract;
mod first_event;
mod http;
mod nats;
mod order;
mod pubsub;
mod quiet;
mod rabbitmq;
mod redis;
mod webhook;
