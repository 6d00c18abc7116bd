use bytes::Bytes;
use walpost_core::position::{Identity, NO_TIMELINE};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::record::{Header, Record};
use walpost_http::Request;
use walpost_sink::ErrorKind;

use super::*;

fn options(pairs: &[(&str, &str)]) -> Result<Options, OptionError> {
    let pairs =
        [("url", "http://u:p%40@127.0.0.1:1/in/{key}?t={topic}"), ("headers.X-Api-Key", "k")].iter().chain(pairs);
    Options::new(&Values(pairs.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()))
}

fn request(key: &str, headers: &[(&str, &str)]) -> Result<Request<Bytes>, SendError> {
    let header = |(name, value): &(&str, &str)| Header { name: (*name).into(), value: Some(value.to_string().into()) };
    let record = Record {
        identity: Identity { timeline: NO_TIMELINE, commit_lsn: Lsn::INVALID, ordinal: 1 },
        topic: "orders".into(),
        key: Some(key.to_owned().into()),
        value: None,
        headers: [("id", "7")].iter().chain(headers).map(header).collect(),
        timestamp_ms: 0,
        is_dated_by_row: false,
        partition: None,
    };
    request::build(&options(&[]).unwrap(), &Message { record: record.into(), relay: "shop".into() }, 0)
}

/// The example is that of the Standard Webhooks libraries.
#[test]
fn signs_with_each_secret() {
    let secrets = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\r\nMfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    let options = options(&[("secret", secrets)]).unwrap();
    let signed =
        request::signatures(&options, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#);
    assert_eq!(signed.unwrap(), ["v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="; 2].join(" "));
}

#[test]
fn text_of_a_row_stays_text() {
    let request = request("a/b?c#{topic} é%\n", &[("ce_subject", "a \"b\""), ("Content-Type", "text/xml")]).unwrap();
    assert_eq!(request.uri(), "/in/a%2Fb%3Fc%23%7Btopic%7D%20%C3%A9%25%0A?t=orders");
    for (name, value) in [
        ("walpost-key", "a/b?c#{topic}%20%C3%A9%25%0A"),
        ("walpost-tombstone", "true"),
        ("ce-subject", "a%20%22b%22"),
        ("content-type", "text/xml"),
        ("authorization", "Basic dTpwQA=="),
    ] {
        assert_eq!(request.headers()[name], value);
    }
}

#[test]
fn row_cannot_redirect_or_reframe_its_request() {
    let long = "x".repeat(70_000);
    for key in ["", ".", "..", "../admin", r"a\..\b", &long] {
        assert_eq!(request(key, &[]).unwrap_err().kind, ErrorKind::Unfit);
    }
    for name in ["Host", "Content-Length", "Webhook-Id", "walpost_key", "x-api-key", "ID", "a b", "", "é", &long] {
        assert_eq!(request("k", &[(name, "1")]).unwrap_err().kind, ErrorKind::Unfit);
    }
    for headers in [&[("a", "1\r\nhost: b")][..], &[("a", &long)], &[("a", "1"); 81]] {
        assert_eq!(request("k", headers).unwrap_err().kind, ErrorKind::Unfit);
    }
}

#[test]
fn invalid_option_is_named_and_not_quoted() {
    for (name, value, reason) in [
        ("url", "hidden.example/x", "must start"),
        ("url", "https://{topic}.hidden.example/", "choose the host"),
        ("url", "https://hidden.example{key}", "choose the host"),
        ("url", "https://hidden.example:99999/", "port"),
        ("url", "https://user:hidden/x@example.com/", "password"),
        ("url", "https:///hidden", "host"),
        ("url", "https://example.com/{hidden}", "placeholder"),
        ("url", "https://example.com/hidden path", "percent-encode"),
        ("url", "https://example.com/#hidden", "%23"),
        ("secret", "whsec_hidden", "base64"),
        ("token", "hidden", "authorization"),
        ("proxy", "https://hidden:1", "http://HOST:PORT"),
        ("url", "https://example.com/hidden/{partition}", "set partitions"),
        ("headers.a", "hidden\nvalue", "line break"),
        ("headers.Content-Length", "1", "itself"),
        ("reject_statuses", "400,200", "300 to 599"),
        ("ca_file", "ca.pem", "does not use TLS"),
    ] {
        let error = options(&[(name, value)]).err().unwrap();
        let text = error.reason.to_string();
        assert!(error.option == name && text.contains(reason) && !text.contains("hidden"), "{error}");
    }
}
