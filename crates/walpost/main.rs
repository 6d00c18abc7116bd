//! Publishes a PostgreSQL transactional outbox to Kafka, other brokers or webhooks.

fn main() -> ! {
    walpost::allocator::share_one_arena();
    #[cfg(feature = "msk-iam")]
    name_aws_session();
    walpost::cli::main(std::env::args_os()).end()
}

/// MSK rejects a renewed token whose session name has changed, and the AWS SDK's default name contains the time. The
/// SDK's default chain takes another name only from this variable.
#[cfg(feature = "msk-iam")]
#[allow(unsafe_code, reason = "sets an environment variable")]
fn name_aws_session() {
    const SESSION_NAME: &str = "AWS_ROLE_SESSION_NAME";
    if std::env::var_os("AWS_WEB_IDENTITY_TOKEN_FILE").is_some() && std::env::var_os(SESSION_NAME).is_none() {
        // SAFETY: the process has no other thread yet.
        unsafe { std::env::set_var(SESSION_NAME, "web-identity-token-walpost") };
    }
}
