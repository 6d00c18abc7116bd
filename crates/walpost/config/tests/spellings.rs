//! Other spellings of a value give the same settings as the documented one.

use super::*;

#[test]
#[cfg(not(feature = "kerberos"))]
fn rejects_kerberos() {
    let kafka = "bootstrap.servers = 'h'\nsecurity.protocol = 'sasl_ssl'\nsasl.mechanism = 'GSSAPI'";
    let errors = parse_fake(&with("", &format!("[sink]\ntype = 'Kafka'\n[sink.kafka]\n{kafka}"))).unwrap_err();
    assert_eq!(errors.iter().map(|error| &error.key).collect::<Vec<_>>(), ["sink.kafka.\"sasl.mechanism\""]);
}

#[test]
fn other_spellings_give_the_same_settings() {
    let env = Fake::default().with_variable("PREFIX", "shop").with_file("/prefix", "shop\n");
    for (section, key, other, documented) in [
        ("checkpoint", "interval_ms", "5s", "5000"),
        ("checkpoint", "events", " 7 ", "7"),
        ("checkpoint", "store", "Slot ", "slot"),
        ("limits", "in_flight_bytes", "32Mi", "32MiB"),
        ("log", "level", "warning", "warn"),
        ("log", "format", "JSON", "json"),
        ("http", "listen", ":9464", "0.0.0.0:9464"),
        ("http", "listen", "localhost:1", "127.0.0.1:1"),
        ("http", "listen", "OFF", "off"),
        ("outbox.connect", "topic.prefix", "${env:PREFIX}", "shop"),
        ("outbox.connect", "topic.prefix", "${env:-shop}", "shop"),
        ("outbox.router", "route.topic.replacement", "${env:PREFIX}.${routedByValue}", "shop.${routedByValue}"),
        ("outbox.router", "route.topic.replacement", "$1.${env:NONE:-a}.${file:/prefix}", "$1.a.shop"),
    ] {
        let settings = |value| parse(&with("", &format!("[{section}]\n{key} = '{value}'")), false, &env).unwrap();
        assert_eq!(settings(other).settings, settings(documented).settings, "{other}");
    }
    assert!(parse_fake(&with("create = 'True'", "")).unwrap().settings.source().may_create());
}
