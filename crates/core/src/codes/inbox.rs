//! The codes for a consumer's inbox.

section! {
    INBOX_SECTION: "Inbox",
    "These errors occur in consumers, not in the relay. See [Writing a \
     consumer](consumers.md#handle-results-and-errors).";

    INBOX_INPUT_INVALID = "inbox_input_invalid":
        "A header or an argument is missing or malformed. Fix the one that the message names.";
    INBOX_SEQUENCE_GAP = "inbox_sequence_gap":
        "Earlier events of the aggregate are missing. Process them first, or accept the missing numbers.";
    INBOX_VERSION_UNKNOWN = "inbox_version_unknown":
        "The consumer does not know the event's schema version. Upgrade it, or skip such events.";
    INBOX_CONFLICT = "inbox_conflict": "A serialization failure or a deadlock occurred. Retry the transaction.";
    INBOX_NOT_INSTALLED = "inbox_not_installed": "The database has no inbox. Run the SQL that `walpost config inbox` prints.";
    INBOX_FORMAT_NEWER = "inbox_format_newer":
        "A newer version installed the inbox. Upgrade the crate or the SQL file.";
    INBOX_KEY_INVALID = "inbox_key_invalid": "A key file cannot be read, or does not hold 32 bytes as base64 or hex.";
    INBOX_KEY_UNKNOWN = "inbox_key_unknown":
        "The keyring lacks the record's key. Give the consumer that key file, and load the keyring again.";
    INBOX_DECRYPTION_FAILED = "inbox_decryption_failed":
        "An encrypted value was altered, or the consumer has another key under the same ID.";
    INBOX_CIPHERTEXT_EMBEDDED = "inbox_ciphertext_embedded":
        "An encrypted value is only a part of a string. Decode the outer JSON or Avro first.";
    INBOX_QUERY_FAILED = "inbox_query_failed":
        "A query failed for another reason. Fix the cause, and retry the transaction.";
}
