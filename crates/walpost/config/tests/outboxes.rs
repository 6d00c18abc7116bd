//! The kinds of outbox, backfills and retention.

use super::*;

#[test]
fn rejects_invalid_sections() {
    for (sections, part) in [
        ("message_prefix = \"a\"", "only one of"),
        ("[[outbox]]\nmessage_prefix = \"\"", "is empty"),
        ("[[outbox]]\nmessage_prefix = \"a\"\n[dead_letter]\nkeep = \"reference\"", "no row"),
        ("[[outbox]]\ntable_pattern = \"tenant_.*.outbox\"", "not a regex"),
        ("[[outbox]]\ntable_pattern = \"*.a\"\nbackfill.order_by = \"id\"", "needs an outbox with `table`"),
        ("[outbox.backfill]", "order_by is missing"),
        ("[outbox.backfill]\norderby = \"id\"", "order_by, where"),
        ("[outbox.backfill]\norder_by = []", "empty column"),
        ("[outbox.regex_router]\nregex = \"(\"\nreplacement = \"a\"", "regex"),
        ("headers_column = \"\"", "is empty"),
        ("schema_header = \"id\"", "event ID"),
        ("[retention]\nolder_than = \"7\"", "such as 7d"),
        ("[retention]\nolder_than = \"7d\"\n[checkpoint]\nstore = \"slot\"", "cannot prove"),
        ("[retention]\nbatch_rows = 0", "1 to 100000"),
        ("[limits]\nevents_per_second = 0", "for no limit"),
        ("[guard]\nwarn_percent = 101", "1 to 100"),
        ("[guard]\ndrop_slot = true\nmax_retained_wal = \"1GiB\"", "rows_are_kept = true"),
        ("[guard]\ndrop_slot = true\nrows_are_kept = true\nmax_retained_wal = 50", "at least 64MiB"),
        ("[guard]\ndrop_slot = true\nrows_are_kept = true\n[checkpoint]\nstore = \"slot\"", "cannot be filled"),
        ("[[outbox]]\nmessage_prefix = \"a\"\n[guard]\ndrop_slot = true\nrows_are_kept = true", "only in the WAL"),
        ("[sink]\ntype = \"null\"\n[sink.topic_creation]", "does not apply"),
    ] {
        let errors = parse_fake(&with("", sections)).map(drop).unwrap_err();
        assert!(errors.len() == 1 && errors[0].problem.to_string().contains(part), "{sections}: {errors:?}");
    }
}

#[test]
fn matching_tables_become_outboxes_unless_they_have_their_own() {
    let settings =
        parse_fake(&with("", "[[outbox]]\ntable_pattern = '*.\"outbox\"'\ntime_column = \"at\"")).unwrap().settings;
    let tables = ["public.outbox", "a.outbox", "a.orders"].map(|name| parse_table(name).unwrap());
    let expanded = settings.with_matching(&tables);
    assert_eq!(expanded.outboxes().iter().map(|outbox| outbox.table.clone()).collect::<Vec<_>>(), tables[..2]);
    assert_eq!((expanded.time_column(&tables[0]), expanded.time_column(&tables[1])), (None, Some("at")));
}

#[test]
fn time_zone_is_validated_and_covers_the_tables_of_a_pattern() {
    let text = with("", "[[outbox]]\ntable_pattern = '*.outbox'\ntime_zone = \"asia/kolkata\"");
    let settings = parse_fake(&text).unwrap().settings;
    let tables = ["public.outbox", "a.outbox", "a.orders"].map(|name| parse_table(name).unwrap());
    for settings in [settings.with_matching(&tables), settings] {
        assert_eq!(tables.each_ref().map(|table| settings.time_zone(table)), [None, Some("Asia/Kolkata"), None]);
    }
    let errors = parse_fake(&text.replace("asia/", "")).map(drop).unwrap_err();
    assert!(errors.len() == 1 && errors[0].problem.to_string().contains("not a time zone"), "{errors:?}");
}

#[test]
fn rejects_invalid_steps_without_printing_secrets() {
    let registry = |keys: &str| format!("[outbox.registry]\nurl = \"http://registry\"\n{keys}");
    let rule = |keys: &str| format!("[[outbox.redact]]\n{keys}");
    let placed = "router = { \"table.fields.additional.placement\" = \"aggregateid:header:user\" }\n";
    let env = Fake::default().with_file("/a.key", &"01".repeat(32)).with_file("/b.key", &"01".repeat(32));
    let env = env.with_file("/short.key", "pearl");
    for (sections, part) in [
        ("[outbox.contract]".to_owned(), "directory: [config_missing_key]"),
        ("[outbox.contract]\ndirectory = \"missing\"".to_owned(), "[contract_unreadable]"),
        ("[outbox.contract]\ndirectory = \"examples/contracts/common\"".to_owned(), "has no schema"),
        ("[outbox.registry]\nurl = \"https://u:pearl@registry\"".to_owned(), "username and password"),
        ("[outbox.registry]\nurl = \"registry:8081\"".to_owned(), "one http or https URL"),
        ("[outbox.registry]\nurl = \"http://registry:99999\"".to_owned(), "one http or https URL"),
        (registry("password = \"pearl\""), "username: [config_missing_key]"),
        (registry("token = \"pearl\"\nusername = \"u\""), "either token"),
        (registry("token = \"pearl\\npearl\""), "control character"),
        (registry("ca_file = \"/a.key\""), "TLS is off"),
        (registry("version = 0"), "start at 1"),
        (registry("record_name = \"{topic}\""), "only placeholder"),
        (registry("[outbox.cloudevents]\nmode = \"structured\""), "set mode = \"binary\""),
        ("[outbox.cloudevents]\nsource = \"a b\"".to_owned(), "URI reference"),
        ("[outbox.headers]\nce_type = \"a\"\n[outbox.cloudevents]".to_owned(), "sets ce_type itself"),
        ("[outbox.redact]\npath = \"$.a\"".to_owned(), "[[outbox.redact]] with double brackets"),
        (rule("path = \"$.a\""), "action: [config_missing_key]"),
        (rule("action = \"drop\""), "path: [config_missing_key]"),
        (rule("path = \"a.b\"\naction = \"drop\""), "not a supported JSON path"),
        (rule("path = \"$.a\"\nheader = \"a\"\naction = \"drop\""), "two rules"),
        (rule("path = \"$.a\"\naction = \"hash\""), "set redaction.hash_key_file"),
        (rule("header = \"Correlation_ID\"\naction = \"drop\""), "identifies the event"),
        (placed.to_owned() + &rule("header = \"user\"\naction = \"drop\""), "identifies the event"),
        (
            placed.replace("aggregateid", "ip:envelope,ip") + &rule("header = \"user\"\naction = \"drop\""),
            "without redaction",
        ),
        (
            placed.to_owned() + "headers_column = \"aggregateid\"\n" + &rule("header = \"a\"\naction = \"drop\""),
            "without redaction",
        ),
        (registry("[outbox.connect]\n\"value.converter\" = \"JsonConverter\""), "quote or wrap"),
        ("[redaction]\nhash_key_file = \"/short.key\"".to_owned(), "[key_file_invalid]"),
        ("[redaction]\nhash_key_file = \"pearl/pearl=\"".to_owned(), "[config_file_unreadable]"),
        ("[redaction]\nhash_key_file = \"/a.key\"\nencryption_key_file = \"/b.key\"".to_owned(), "also an encryption"),
    ] {
        let errors = parse(&with("", &sections), false, &env).map(drop).expect_err(&sections);
        let text: String = errors.iter().map(|error| format!("{}: {}\n", error.key, error.problem)).collect();
        assert!(errors.len() == 1 && text.contains(part) && !text.contains("pearl"), "{sections}\n{text}");
    }
}

#[test]
fn warns_about_a_redaction_path_that_no_contract_has() {
    let warnings = |path: &str| {
        let sections =
            format!("contract.directory = 'examples/contracts'\nredact = [{{ path = '{path}', action = 'drop' }}]");
        parse_fake(&with("", &sections)).unwrap().warnings
    };
    assert!(
        warnings("$.total.currency").is_empty()
            && warnings("$.total.curency")[0].problem.to_string().contains("\"curency\"")
    );
    assert!(warnings("$..currency").is_empty() && warnings("$.items[*].quantity").is_empty());
    assert!(warnings("$.currency")[0].problem.to_string().contains("[redaction_unmatched]"));
}

#[test]
fn warns_about_data_that_bypasses_the_redaction_rules() {
    let rule = "redact = [{ path = '$..email', action = 'drop' }]\n";
    let pattern = format!("[[outbox]]\ntable_pattern = '*.outbox'\n{rule}");
    let placed = |column: &str| format!("{rule}router.'table.fields.additional.placement' = '{column}:envelope'");
    for (sections, warns) in
        [(pattern.clone(), true), (format!("{rule}{pattern}"), false), (placed("actor"), true), (placed("type"), false)]
    {
        let warnings = parse_fake(&with("", &sections)).unwrap().warnings;
        assert_eq!(
            warnings.iter().any(|warning| warning.problem.to_string().contains("[redaction_incomplete]")),
            warns,
            "{sections}"
        );
    }
}

#[test]
fn plain_keys_are_other_spellings_of_router_options() {
    let parse = |keys: &str| {
        let file =
            format!("[source]\nurl = 'postgres://a@b/c'\n[sink]\ntype = 'stdout'\n[[outbox]]\ntable = 'a.b'\n{keys}");
        // Errors name the key as the file spells it.
        let options = |loaded: Loaded| {
            let mut mapping = loaded.settings.outboxes()[0].router.mapping().clone();
            mapping.option_keys.clear();
            mapping
        };
        parse_fake(&file).map(options).map_err(|errors| errors.iter().map(ToString::to_string).collect::<String>())
    };
    for (plain, option) in [
        ("topic = '{schema}.{route}'", "route.topic.replacement = '${schema}.${routedByValue}'"),
        ("id_column = 'a'", "'table.field.event.id' = 'a'"),
        ("key_column = 'a'", "'table.field.event.key' = 'a'"),
        ("payload_column = 'a'", "'table.field.event.payload' = 'a'"),
        ("route_column = 'a'", "'route.by.field' = 'a'"),
    ] {
        for layout in ["layout = 'debezium'", "layout = 'walpost'"] {
            let expected = parse(&format!("{layout}\n[outbox.router]\n{option}")).unwrap();
            assert_eq!(parse(&format!("{layout}\n{plain}")).unwrap(), expected);
        }
        assert!(parse(&format!("{plain}\n[outbox.router]\n{option}")).unwrap_err().contains("[config_conflict]"));
    }
    let placement = "[outbox.router]\n'table.fields.additional.placement'";
    let both = parse(&format!("{placement} = 'a:header,type:header:kind'")).unwrap();
    assert_eq!(parse(&format!("type_header = 'kind'\n{placement} = 'a:header'")).unwrap(), both);
    for (keys, error) in [
        ("key_column = 'a'\n[outbox.router]\n'table.field.event.payload.id' = 'b'", "[config_conflict]"),
        ("key_column = 'a'\nhas_key = false", "[config_conflict]"),
        ("topic = 'orders.{type'", "brace"),
        ("topic = 'a'\n[outbox.router]\n'route.topic.regex' = 'b'", "[config_conflict]"),
        ("topic = ''", "not a topic name"),
        ("type_header = 'id'", "[config_conflict]"),
        ("type_header = 'a,b'", "comma"),
        ("layout = 'walpost'\ntype_header = 'event_type'", "[config_conflict]"),
    ] {
        assert!(parse(keys).unwrap_err().contains(error), "{keys}");
    }
}

#[test]
fn automatic_fill_is_refused_where_it_could_lose_events_or_break_a_promise() {
    let kafka =
        "[sink]\ntype = \"kafka\"\nkafka.\"bootstrap.servers\" = \"127.0.0.1:9092\"\n[checkpoint]\nstore = \"kafka\"";
    for (sections, part) in [
        ("[[outbox]]\nmessage_prefix = \"a\"", "only in the WAL"),
        ("[checkpoint]\nstore = \"slot\"", "cannot be filled"),
        (kafka, "exactly-once"),
        ("[guard]\ndrop_slot = true\nrows_are_kept = true\nmax_retained_wal = \"1GiB\"", "guard.drop_slot"),
    ] {
        let errors = parse_fake(&with("on_slot_lost = \"fill\"", sections)).map(drop).unwrap_err();
        assert!(errors.len() == 1 && errors[0].problem.to_string().contains(part), "{sections}: {errors:?}");
    }
}
