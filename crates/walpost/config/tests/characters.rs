//! Messages name the spaces and quotes around a value.

use super::*;

const KAFKA: &str = "[sink]\ntype = \"kafka\"\n[sink.kafka]\n\"bootstrap.servers\" = \"k:9092\"\n";

#[test]
fn error_names_the_quotes_around_a_property() {
    let errors = parse_fake(&with("", &format!("{KAFKA}\"compression.type\" = '\"lz4\"'"))).unwrap_err();
    assert!(errors[0].problem.to_string().contains("quotes around it"), "{errors:?}");
}

#[test]
fn padded_passwords_are_kept_with_a_warning() {
    let sasl = format!(
        "{KAFKA}\"security.protocol\" = \"sasl_ssl\"\n\"sasl.mechanism\" = \"PLAIN\"\n\"sasl.username\" = \"u\"\n\
         \"sasl.password\" = \"${{file:/pw}}\""
    );
    for text in [with("password_file = \"/pw\"", ""), with("", &sasl)] {
        for (content, named) in
            [("hunter2 \n", Some("ends with a space")), ("'hunter2'", Some("quotes")), ("hunter 2\r\n", None)]
        {
            let warnings = parse(&text, false, &Fake::default().with_file("/pw", content)).unwrap().warnings;
            let reasons: String = warnings.iter().map(|warning| warning.problem.to_string()).collect();
            assert!(named.map_or(reasons.is_empty(), |named| reasons.contains(named)), "{content}: {reasons}");
            assert!(!reasons.contains("hunter"), "{reasons}");
        }
    }
}

#[test]
fn final_line_break_of_a_variable_is_ignored_except_in_a_password() {
    let env =
        Fake::default().with_variable("WALPOST_SOURCE__SLOT", "orders\n").with_variable("PGPASSWORD", "hunter2\n");
    let loaded = parse(&with("", ""), false, &env).unwrap();
    assert_eq!(loaded.settings.source().slot().as_str(), "orders");
    let [warning] = &loaded.warnings[..] else { panic!("{:?}", loaded.warnings) };
    assert!(warning.key == "PGPASSWORD" && warning.problem.to_string().contains("line break"), "{warning}");
}
