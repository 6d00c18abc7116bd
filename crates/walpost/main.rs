//! Publishes a PostgreSQL transactional outbox to Kafka.

fn main() -> ! {
    walpost::allocator::share_one_arena();
    walpost::cli::main(std::env::args_os()).end()
}
