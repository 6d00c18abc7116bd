//! The codes for the connection to PostgreSQL and the server's settings.

use super::Advice;
use crate::severity::Severity;

section! {
    POSTGRESQL_CONNECTION_SECTION: "PostgreSQL connection",
    "The relay reconnects after a temporary error. If one persists, see [The relay keeps \
     reconnecting](runbook.md#the-relay-keeps-reconnecting).";

    POSTGRES_UNREACHABLE = "postgres_unreachable":
        "No configured server accepts a connection. Check the server and `source.url`.";
    DATABASE_UNAVAILABLE = "database_unavailable": "`status` could not query the database.";
    POSTGRES_CONNECTION_FAILED = "postgres_connection_failed": "An open connection failed.";
    POSTGRES_TIMEOUT = "postgres_timeout": "PostgreSQL did not answer in time.";
    POSTGRES_TERMINATED = "postgres_terminated": "The server ended the session, or is starting or shutting down.";
    POSTGRES_REFUSED = "postgres_refused": "PostgreSQL returned another error; see its SQLSTATE.";
    POSTGRES_SESSION_LOST = "postgres_session_lost" (Passing): "The SQL session that watches the server has ended.";
    POSTGRES_STREAM_ENDED = "postgres_stream_ended": "The replication stream was closed.";
    POSTGRES_SILENT = "postgres_silent" (Lasting): "The walsender has sent nothing for too long.",
        Advice::reason(Severity::Error, "PostgreSQL does not respond", "the-relay-keeps-reconnecting",
            "Look for a hung server or a stalled network. The relay reconnects by itself.");
    POSTGRES_PROTOCOL_ERROR = "postgres_protocol_error":
        "walpost cannot parse a message from PostgreSQL. Report it if it recurs.";
    POSTGRES_UNEXPECTED_VALUE = "postgres_unexpected_value":
        "The catalog holds a value that walpost does not know. Please report it.";
    CONFIRMATION_UNSENT = "confirmation_unsent" (Passing):
        "The last confirmed position may not have reached the server. No action is needed.";
    UNKNOWN_MESSAGE_SKIPPED = "unknown_message_skipped" (Passing): "An unknown pgoutput message was skipped.";
    WALSENDER_BUSY = "walsender_busy": "The walsender is silent because it is decoding. Wait.";
    WAL_NOT_SENT = "wal_not_sent" (Lasting):
        "The server has newer WAL but does not send it. Look for a large transaction or a lagging database replica.",
        Advice::reason(Severity::Error, "PostgreSQL is not sending WAL", "events-are-late",
            "Wait if PostgreSQL is decoding a large transaction. If a database replica in \
             `synchronized_standby_slots` lags, restore it or remove it from that setting.");
    WAITING_FOR_STANDBY = "waiting_for_standby" (Lasting):
        "A commit waits for a synchronous database replica. Connect one.";
    CONNECTION_LIMIT_LOW = "connection_limit_low" (Lasting):
        "The `CONNECTION LIMIT` of the role or the database is too low for an instance. Raise it.";
    WAITING_FOR_LOCK = "waiting_for_lock" (Passing): "A statement waits for another session's lock. End that session.",
        Advice::cause(Severity::Error, "A table is locked", "a-migration-holds-a-lock",
            "Wait for the session that holds the lock, or end it.");
}

section! {
    POSTGRESQL_LOGIN_AND_TLS_SECTION: "PostgreSQL login and TLS",
    "Correct the credentials or TLS settings under `[source]`. See [connecting.md](connecting.md) and \
     [security.md](security.md).";

    POSTGRES_PASSWORD_MISSING = "postgres_password_missing": "The server asks for a password, and none is configured.";
    POSTGRES_AUTH_UNSUPPORTED = "postgres_auth_unsupported": "The server's authentication method is not supported.";
    POSTGRES_AUTH_NOT_ALLOWED = "postgres_auth_not_allowed":
        "`require_auth` excludes the server's authentication method.";
    POSTGRES_CHANNEL_BINDING = "postgres_channel_binding":
        "`channel_binding=require` is set, but the login cannot use it.";
    POSTGRES_TLS_FAILED = "postgres_tls_failed": "The TLS handshake or its configuration failed.";
    LOGIN_FAILED = "login_failed" (Passing):
        "PostgreSQL rejected the login. After a successful start, the relay retries.",
        Advice::cause(Severity::Error, "The PostgreSQL login fails", "the-relay-keeps-reconnecting",
            "Correct the password file, the role or `pg_hba.conf`.");
    IAM_TOKEN_FAILED = "iam_token_failed":
        "`source.aws_iam` or `source.google_iam` got no token. See the logins for \
         [AWS](managed-services.md#iam-login) and [Google](google.md#cloud-sql).";
    PASSWORD_COMMAND_FAILED = "password_command_failed":
        "`source.password_command` did not print a password. Run it by hand.";
    PASSWORD_RELOAD_FAILED = "password_reload_failed" (Lasting):
        "The password file cannot be reread; the previous password is used.";
    SOURCE_ADDRESS_CHANGED = "source_address_changed" (Lasting):
        "The file behind `source.url` now names another server or database. Restart the relay to use it.";
    PASSFILE_IGNORED = "passfile_ignored" (Lasting): "The libpq password file is ignored.";
    LIBPQ_VARIABLE_IGNORED = "libpq_variable_ignored" (Lasting): "A libpq environment variable is ignored.";
    DATABASE_URL_IGNORED = "database_url_ignored" (Lasting):
        "`PGHOST`, `PGDATABASE` or `PGSERVICE` is set, so `DATABASE_URL` and its `sslmode` do not apply. Set \
         `source.url`.";
    LIBRARY_ENGINE_WEAKER = "library_engine_weaker" (Lasting):
        "`source.engine = \"library\"` does not apply a security setting. Use `\"native\"`.";
    STREAMING_SUSPENDED = "streaming_suspended" (Lasting):
        "The relay reads a [large transaction](scaling.md#large-transactions) with protocol 1. Nothing is lost.";
    STREAMING_RESUMED = "streaming_resumed": "That transaction has passed, and the relay uses protocol 2 again.";
    LIBRARY_ENGINE_WITHOUT_TLS = "library_engine_without_tls" (Lasting):
        "This build lacks the feature `library-tls`, so the relay uses the native engine for a TLS connection.";
    TLS_FALLBACK = "tls_fallback" (Lasting):
        "`pg_hba.conf` refuses TLS, so `sslmode=prefer` connected without it. Use `verify-full`.";
    TLS_UNVERIFIED = "tls_unverified" (Lasting): "The server's certificate is not verified. Use `verify-full`.";
    TLS_PARTIAL_CHAIN = "tls_partial_chain" (Lasting): "A trusted certificate is not a root CA.";
    TLS_BUNDLED_ROOTS = "tls_bundled_roots" (Lasting):
        "No root certificate was found, so Mozilla's list is trusted. Set `source.sslrootcert`.";
    TLS_CERTIFICATE_UNREADABLE = "tls_certificate_unreadable": "A file holds no readable certificate.";
    TLS_KEY_UNREADABLE = "tls_key_unreadable": "A file holds no readable key. An encrypted key needs `sslpassword`.";
    TLS_KEY_MISMATCH = "tls_key_mismatch": "The client key does not match the client certificate.";
    TLS_KEY_PERMISSIONS = "tls_key_permissions" (Lasting): "Other users can read the client key. Run `chmod 600`.";
}

section! {
    SERVER_SETTINGS_AND_PRIVILEGES_SECTION: "Server settings and privileges",
    "Run `walpost check`, and apply the setting or grant that it suggests. See [Privileges](database.md#privileges).";

    POSTGRES_TOO_OLD = "postgres_too_old" (Lasting): "The server is older than PostgreSQL 14.";
    SERVER_IS_STANDBY = "server_is_standby" (Lasting): "The server is a database replica. Connect to the primary.";
    POOLER_DETECTED = "pooler_detected" (Lasting):
        "`source.url` points at a [connection pooler](connecting.md#pgbouncer). Connect directly, or use poll mode.";
    WAL_LEVEL_NOT_LOGICAL = "wal_level_not_logical" (Lasting):
        "`wal_level` is not `logical`. Set it and restart PostgreSQL, or use poll mode.";
    WAL_RETENTION_UNLIMITED = "wal_retention_unlimited" (Lasting):
        "`max_slot_wal_keep_size` is unlimited, so an outage can fill the disk. `walpost check` warns; `walpost run` \
         logs it at INFO.";
    WAL_SENDER_TIMEOUT_OFF = "wal_sender_timeout_off":
        "`wal_sender_timeout` is 0. No action is needed, because walpost sets its own.";
    WALSENDERS_DISABLED = "walsenders_disabled" (Lasting): "`max_wal_senders` is 0.";
    WALSENDERS_EXHAUSTED = "walsenders_exhausted" (Lasting): "All walsenders are in use. Raise `max_wal_senders`.";
    SLOTS_EXHAUSTED = "slots_exhausted" (Lasting):
        "All replication slots are in use. Drop one, or raise `max_replication_slots`.";
    FSYNC_OFF = "fsync_off" (Lasting): "`fsync` is off, so a crash can lose commits.";
    SYNCHRONOUS_COMMIT_OFF = "synchronous_commit_off" (Lasting):
        "`synchronous_commit` is off, so a crash can lose commits.";
    SYNCHRONOUS_STANDBY_MATCH = "synchronous_standby_match" (Lasting):
        "`synchronous_standby_names` matches the relay. Name your database replicas.";
    SYNCHRONOUS_STANDBY = "synchronous_standby" (Passing):
        "The relay stopped streaming, because it became a synchronous database replica. Name your database replicas.";
    ENCODING_SQL_ASCII = "encoding_sql_ascii" (Lasting):
        "The database does not validate text, and invalid UTF-8 stops the stream.";
    ENCODING_CONVERTED = "encoding_converted": "Text is converted to UTF-8, and unconvertible bytes stop the stream.";
    ROLE_LACKS_REPLICATION = "role_lacks_replication" (Lasting): "The role lacks the `REPLICATION` attribute.";
    FUNCTION_DENIED = "function_denied" (Lasting):
        "The role cannot call a system function that walpost uses. Run the printed `GRANT`.";
    ROLE_LACKS_CREATE = "role_lacks_create": "The role lacks `CREATE` on the database.";
    ROLE_NOT_TABLE_OWNER = "role_not_table_owner": "The role does not own a table that it must publish.";
    REPLICATION_REFUSED = "replication_refused" (Lasting): "The server refused a replication connection.";
    PATRONI_MAY_DROP_SLOT = "patroni_may_drop_slot" (Lasting):
        "Patroni drops unknown slots. List the slot under `ignore_slots` or `slots`.";
    FAILOVER_SLOTS_UNSUPPORTED = "failover_slots_unsupported" (Lasting):
        "Failover slots need PostgreSQL 17. Unset `source.failover`.";
    STANDBYS_NOT_SYNCHRONIZED = "standbys_not_synchronized" (Lasting):
        "`synchronized_standby_slots` is empty, so a failover can lose published rows.";
    STANDBY_LAGGING = "standby_lagging" (Lasting):
        "A database replica in `synchronized_standby_slots` lags. Restore or remove it.",
        Advice::cause(Severity::Error, "A database replica lags", "delivery-is-held",
            "Restore the database replica, or remove it from `synchronized_standby_slots`.");
    GRANT_NEEDS_OWNER = "grant_needs_owner": "Only the owner of a table, a schema or the database can grant privileges on it.";
    FOREIGN_CODE = "foreign_code" (Lasting):
        "Another role's [trigger or rule](database-details.md#who-owns-what) would run as an administrator. Use \
         another role.";
    OWNER_LACKS_ACCESS = "owner_lacks_access": "The application's owner cannot dump the new tables. Run the printed SQL.";
    BACKUP_LACKS_ACCESS = "backup_lacks_access" (Lasting):
        "A role that seems to make [backups](migrations.md#back-up-the-database) cannot read the relay's tables. Run \
         the printed SQL.";
    TABLES_OF_OTHER_ROLE = "tables_of_other_role":
        "Another role owns the relay's tables. [Hand them over](migrations.md#replace-the-relays-role) before you \
         drop it.";
    FUNCTION_OF_OTHER_ROLE = "function_of_other_role" (Lasting):
        "The relay's role owns a function that the application runs. Run the printed SQL.";
    FUNCTION_EXPOSED = "function_exposed" (Lasting):
        "Every role may run a function of walpost as its owner, as after a restore. Run `walpost init` as that owner.";
    RESTORE_UNFINISHED = "restore_unfinished" (Lasting):
        "walpost's tables have no primary keys. Finish the restore with `pg_restore --section=post-data`.";
    ROLE_CANNOT_LOG_IN = "role_cannot_log_in":
        "Neither the role named by `--grant-to` nor a member of it can log in. Give it `LOGIN`.";
    ROLE_MISSING = "role_missing": "The role named by `--grant-to` does not exist. Create it.";
}
