//! The codes for the importer.

section! {
    IMPORT_SECTION: "Import",
    "Correct the input files, and run the import again. See [handover.md](handover.md).";

    IMPORT_FILE_INVALID = "import_file_invalid": "An input file cannot be read or parsed.";
    IMPORT_NO_CONNECTOR = "import_no_connector": "The files hold no connector that can be imported.";
    IMPORT_CONNECTOR_SKIPPED = "import_connector_skipped": "One connector cannot be imported.";
    IMPORT_SEVERAL_CONNECTORS = "import_several_connectors": "Several connectors need `-o DIR`, or separate runs.";
    IMPORT_POSITION_REFUSED = "import_position_refused":
        "The imported configuration is not valid yet. Fix the listed errors.";
    IMPORT_SLOT_AHEAD = "import_slot_ahead":
        "The slot is confirmed beyond the connector's offset. `--checkpoint` starts from the slot instead.";
    IMPORT_OFFSET_BEYOND_WAL = "import_offset_beyond_wal":
        "The connector's offset is beyond the server's WAL. Check the server and the offsets.";
    IMPORT_OFFSET_HIDDEN = "import_offset_hidden":
        "An open Kafka transaction may hide a newer offset. Try again later.";
}
