//! The codes for any command and the configuration.

section! {
    GENERAL_SECTION: "General",
    "";

    USAGE = "usage": "The command's arguments are invalid. See `--help`.";
    UNEXPECTED = "unexpected" (Passing): "An internal error. Please report it.";
    SERVER_UNREACHABLE = "server_unreachable": "A server did not answer. Try again.";
    CHECK_FAILED = "check_failed" (Lasting): "A check could not query the database. Fix the cause and try again.";
    STATUS_LIMITED = "status_limited":
        "`status` ran with another role than the relay's. As an error, the role lacks [a \
         grant](security.md#a-role-for-on-call).";
    PAUSE_UNCONFIRMED = "pause_unconfirmed":
        "The [pause](pausing.md) is stored, but the named instance may still send. Stop it, or run `pause` again.";
    PAUSE_UNSUPPORTED = "pause_unsupported": "This set-up cannot hold one topic. Pause the whole relay.";
    TOPIC_UNKNOWN = "topic_unknown": "No outbox of the relay publishes to a topic with this name.";
    RELAY_NOT_SET_UP = "relay_not_set_up":
        "The database has no record of the file's relay. Use the file of a relay that exists, or `--url`.";
    RELAY_EXISTS = "relay_exists" (Lasting):
        "Another relay already publishes this table. A second one publishes each event again, and one that differs \
         only in its slot is refused.";
    RELAY_NOT_CHOSEN = "relay_not_chosen":
        "[`--url`](incidents.md) found no relay, several, or none with that name. Choose one with `--relay`.";
    FILE_NEEDED = "file_needed": "This does not work with [`--url`](incidents.md) alone. Use the relay's file.";
    STORED_RELAY_INVALID = "stored_relay_invalid":
        "The relay's description in the database does not fit its slot or its table. Use the relay's file.";
    OUTPUT_CLOSED = "output_closed": "The reader of standard output has exited. Restart both.";
    OUTPUT_FAILED = "output_failed":
        "Standard output or an output file cannot be written. Check space and permissions.";
    FILE_TOO_LARGE = "file_too_large": "An input file exceeds the size limit. Check the path.";
    FILE_ENCODING = "file_encoding":
        "An input file is neither UTF-8 nor UTF-16 with a byte order mark. Save it as UTF-8.";
}

section! {
    CONFIGURATION_SECTION: "Configuration",
    "Correct the key that the message names, then run `walpost config check`. See \
     [configuration.md](configuration.md).";

    CONFIG_UNREADABLE = "config_unreadable": "The configuration file cannot be read. Check `-c` or `WALPOST_CONFIG`.";
    CONFIG_SYNTAX = "config_syntax": "The file is not valid TOML.";
    CONFIG_IS_JSON = "config_is_json": "The file is JSON, not TOML.";
    CONFIG_IS_CONNECTOR = "config_is_connector": "The file is a Debezium connector. Run `walpost import debezium`.";
    CONFIG_UNKNOWN_KEY = "config_unknown_key": "The key does not exist in this section.";
    CONFIG_MISSING_KEY = "config_missing_key": "A required key is missing.";
    CONFIG_WRONG_TYPE = "config_wrong_type": "The value has the wrong type.";
    CONFIG_INVALID_VALUE = "config_invalid_value": "The value is not valid for this key.";
    CONFIG_OUT_OF_RANGE = "config_out_of_range": "The number is too small or too large.";
    CONFIG_DUPLICATE = "config_duplicate": "A key, table or publication is listed twice.";
    CONFIG_CONFLICT = "config_conflict" (Lasting): "Two settings cannot be used together.";
    CONFIG_VARIABLE_UNSET = "config_variable_unset": "A referenced environment variable is not set.";
    CONFIG_VARIABLE_EMPTY = "config_variable_empty" (Lasting):
        "A variable that selects the database, the relay or a table is empty. Give it a value, or unset it.";
    CONFIG_REFERENCE_INVALID = "config_reference_invalid": "A `${…}` reference is malformed.";
    CONFIG_TOO_LARGE = "config_too_large":
        "The `${…}` references expand one value to more than 4 MiB, or all values to more than 64 MiB.";
    CONFIG_FILE_UNREADABLE = "config_file_unreadable": "A file that the configuration names cannot be read.";
    CONFIG_IMPORT_UNDECIDED = "config_import_undecided":
        "An imported or generated option is unresolved. Follow its `DECIDE` comment.";
    CONFIG_TOO_MANY_ERRORS = "config_too_many_errors": "Validation stopped after 100 errors.";
    CONFIG_SECRET_EXPOSED = "config_secret_exposed" (Lasting):
        "Other users can read a file that holds a password. Run `chmod 600`.";
    CONFIG_CREDENTIAL_PADDED = "config_credential_padded" (Lasting):
        "A password or token has spaces or quotes around it. Remove them unless they are part of it.";
    CONFIG_SCHEMA_ASSUMED = "config_schema_assumed" (Lasting): "A table name has no schema, so `public` is assumed.";
    CONFIG_NO_EFFECT = "config_no_effect" (Lasting): "The key has no effect with these settings.";
    CONFIG_WARNING = "config_warning" (Lasting): "A router, converter or Kafka option is probably a mistake.";
    TIME_ZONE_UNKNOWN = "time_zone_unknown" (Lasting):
        "`outbox.time_zone` is not an IANA name, or the server does not know it. Use a name from `pg_timezone_names`.";
}
