//! The destinations other than Kafka.

mod aws;
mod contract;
mod http;
mod nats;
mod order;
mod rabbitmq;
mod redis;
mod webhook;
