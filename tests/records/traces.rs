//! Trace contexts that pass through the outbox, and the spans that the relay exports.

use std::io::{BufRead as _, BufReader, Lines, Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};
use std::time::Instant;

use serde_json::{Value, json};
use walpost_testkit::consumer::Received;
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Certificates, Tool, shared_kafka};

use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::value;

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const WRITER: &str = "b7ad6b7169203331";
const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

/// Returns a rig whose table `events` has the trace column `trace`, and its topic.
fn rig(label: &str) -> (Rig, String) {
    let mut rig = Rig::empty(label);
    rig.sql(
        "CREATE TABLE events (id serial PRIMARY KEY, aggregateid text DEFAULT 'k', type text DEFAULT 'Placed', \
         payload text DEFAULT 'secret', trace text, created_at timestamptz DEFAULT now())",
    );
    let topic = rig.add_table("public.events", "events", &[]);
    rig.configure(|config| config.outbox_key("trace_column", r#""trace""#));
    rig.init();
    (rig, topic)
}

fn insert(rig: &Rig, context: &str, count: u32) {
    rig.sql(&format!("INSERT INTO events (trace) SELECT {context} FROM generate_series(1, {count})"));
}

fn records(rig: &Rig, count: usize) -> Vec<Received> {
    rig.consumer().read_count(count, LIMIT).unwrap().to_vec()
}

#[test]
fn context_becomes_headers_and_a_malformed_one_is_dropped() {
    let (rig, _) = rig("trace_forms");
    let both = "traceparent tracestate id";
    let cases = [
        (format!("'{PARENT}'"), "traceparent id"),
        (format!(r"E'#comment\ntracestate=a\\=b\ntraceparent={PARENT}\n'"), both),
        (format!(r#"'{{"traceparent": "{PARENT}", "tracestate": "a=b"}}'"#), both),
        ("NULL".to_owned(), "id"),
        ("'00-nonsense'".to_owned(), "id"),
    ];
    cases.iter().for_each(|(context, _)| insert(&rig, context, 1));
    let relay = rig.start_streaming();
    rig.sql("ALTER TABLE events DROP COLUMN trace; INSERT INTO events DEFAULT VALUES");
    let expected = cases.iter().map(|(_, names)| *names).chain(["id"]);
    for (record, expected) in records(&rig, 6).iter().zip(expected) {
        let names: Vec<_> = record.headers.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names.join(" "), expected);
        assert_eq!(record.header("traceparent"), expected.contains("parent").then_some(PARENT));
        assert_eq!(record.header("tracestate"), (expected == both).then_some("a=b"));
    }
    relay.stop(LIMIT).unwrap().assert_success();
    rig.call(&["check"]).assert_said(5, &["[column_missing]", "trace"]);
}

#[test]
#[ignore = "slow: waits for timeouts or retries"]
fn silent_receiver_delays_no_event_and_reconcile_ignores_span_ids() {
    let (mut rig, _) = rig("trace_silent");
    // The kernel accepts connections, but nothing reads them.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    rig.walpost.set_variable("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("http://{}", silent.local_addr().unwrap()));
    rig.walpost.set_variable("OTEL_EXPORTER_OTLP_TIMEOUT", "1000000");
    rig.walpost.set_variable("OTEL_BSP_MAX_QUEUE_SIZE", "20");
    let relay = rig.start_streaming();
    insert(&rig, &format!("'{PARENT}'"), 500);
    let parents: std::collections::BTreeSet<_> =
        records(&rig, 500).iter().map(|record| record.header("traceparent").unwrap().to_owned()).collect();
    assert!(parents.len() == 500 && parents.iter().all(|parent| parent.contains(TRACE) && parent != PARENT));
    eventually("dropped spans", || value(&relay, "walpost_spans_total", &[("outcome", "dropped")]) >= 960.0);
    relay.stop(LIMIT).unwrap().assert_success();
    rig.call(&["reconcile", "--since", "1h", "--json"]).assert_said(0, &[r#""matching": 500"#]);
    rig.sql("UPDATE events SET trace = replace(trace, '0af7', '1af7') WHERE id = 1");
    rig.call(&["reconcile", "--since", "1h", "--json"]).assert_said(5, &[r#""altered": 1"#]);
}

#[test]
fn wrong_variable_turns_only_the_export_off() {
    let (mut rig, _) = rig("trace_wrong");
    rig.walpost.set_variable("OTEL_EXPORTER_OTLP_ENDPOINT", "no URL");
    insert(&rig, &format!("'{PARENT}'"), 1);
    let relay = rig.start_streaming();
    assert_eq!(records(&rig, 1)[0].header("traceparent"), Some(PARENT));
    assert!(relay.log().says("[otlp_invalid]"));
}

#[test]
fn export_obeys_retry_after_and_counts_rejected_spans() {
    let (mut rig, _) = rig("trace_partial");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    rig.walpost.set_variable("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("http://{}", listener.local_addr().unwrap()));
    rig.walpost.set_variable("OTEL_BSP_SCHEDULE_DELAY", "1");
    rig.walpost.set_variable("OTEL_BSP_MAX_QUEUE_SIZE", "many");
    let respond = move |head: &str, body: &str| {
        let (mut stream, _) = listener.accept().unwrap();
        stream.read_exact(&mut [0]).unwrap();
        let received_at = Instant::now();
        write!(stream, "HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        stream.read_to_end(&mut Vec::new()).unwrap();
        received_at
    };
    let receiver = std::thread::spawn(move || {
        let first = respond("429 Too Many Requests\r\nretry-after: 1", "");
        // A partial success with one rejected span.
        respond("200 OK", "\x0a\x02\x08\x01") - first
    });
    insert(&rig, &format!("'{PARENT}'"), 1);
    let relay = rig.start_streaming();
    relay.wait_for_log("[otlp_export_failed] … 1 of 2", LIMIT).unwrap();
    let spans = |outcome| value(&relay, "walpost_spans_total", &[("outcome", outcome)]);
    assert_eq!(["exported", "dropped"].map(spans), [1.0, 1.0]);
    assert!(receiver.join().unwrap().as_secs() >= 1);
}

/// The receiver in `traces/receiver.py`.
struct Receiver(Child, Lines<BufReader<ChildStdout>>);

impl Receiver {
    fn start(arguments: &[&Path]) -> Self {
        let mut python = Tool::OTLP_PYTHON.command().unwrap();
        python.args(["-c", include_str!("../fixtures/traces/receiver.py")]).args(arguments).stdout(Stdio::piped());
        let mut child = python.spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self(child, lines)
    }

    /// Ends the receiver, and returns its spans.
    fn spans(&mut self) -> Vec<Value> {
        self.0.kill().unwrap();
        self.1.by_ref().map(|line| serde_json::from_str(&line.unwrap()).unwrap()).collect()
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

#[test]
#[ignore = "slow: installs OpenTelemetry's protobuf definitions from PyPI"]
fn independent_receiver_gets_the_spans_of_sampled_events() {
    let (mut rig, topic) = rig("trace_export");
    shared_kafka().configure_topic(&topic, &[("max.message.bytes", "5000")]).unwrap();
    let certificates = Certificates::make(rig.walpost.folder()).unwrap();
    let mut receiver = Receiver::start(&[&certificates.certificate, &certificates.key]);
    let port = receiver.1.next().unwrap().unwrap();
    for (name, value) in [
        ("EXPORTER_OTLP_ENDPOINT", &*format!("https://localhost:{port}/otlp")),
        ("EXPORTER_OTLP_CERTIFICATE", certificates.authority.to_str().unwrap()),
        ("EXPORTER_OTLP_HEADERS", "authorization=Bearer%20secret"),
        ("EXPORTER_OTLP_COMPRESSION", "gzip"),
        ("SERVICE_NAME", "orders-relay"),
        ("RESOURCE_ATTRIBUTES", "service.name=other,team=a%2Cb"),
        // Only the stop sends the spans.
        ("BSP_SCHEDULE_DELAY", "1000000"),
    ] {
        rig.walpost.set_variable(&format!("OTEL_{name}"), value);
    }
    let unsampled = PARENT.replace("-01", "-00");
    let relay = rig.start_streaming();
    insert(&rig, &format!(r#"'{{"traceparent": "{PARENT}", "tracestate": "a=b"}}'"#), 1);
    insert(&rig, &format!("'{unsampled}'"), 1);
    let published = records(&rig, 2);
    let large = "(SELECT string_agg(md5(n::text), 'secret') FROM generate_series(1, 900) AS n)";
    rig.sql(&format!("INSERT INTO events (payload, trace) VALUES ({large}, '{PARENT}')"));
    relay.wait_for_log("[row_dead_lettered]", LIMIT).unwrap();
    let ended = relay.stop(LIMIT).unwrap();
    let spans = receiver.spans();
    let [write, read, .., failed] = &spans[..] else { panic!("{spans:?}\n{}", ended.log) };
    assert_eq!(write["request"], json!(["/otlp/v1/traces", "application/x-protobuf", "Bearer secret"]));
    assert_eq!([&write["resource"]["service.name"], &write["resource"]["team"]], ["orders-relay", "a,b"]);
    let shape = |span: &Value| json!([span["name"], span["kind"], span["trace"], span["parent"], span["state"]]);
    assert_eq!(shape(write), json!(["db-log-write", "SPAN_KIND_INTERNAL", TRACE, WRITER, "a=b"]));
    assert_eq!(shape(read), json!(["debezium-read", "SPAN_KIND_PRODUCER", TRACE, write["id"], "a=b"]));
    let named = format!("00-{TRACE}-{}-01", write["id"].as_str().unwrap());
    assert_eq!([0, 1].map(|index| published[index].header("traceparent")), [Some(&*named), Some(&*unsampled)]);
    let times = [write, read].map(|span| [0, 1].map(|end| span["times"][end].as_i64().unwrap())).concat();
    assert!(times.is_sorted() && Some(times[0] / 1_000_000) == published[0].timestamp_ms, "{times:?}");
    assert_eq!([&read["attributes"]["messaging.destination.name"], &read["status"]], [&*topic, "STATUS_CODE_UNSET"]);
    assert_eq!([&failed["attributes"]["error.type"], &failed["status"]], ["record_too_large", "STATUS_CODE_ERROR"]);
    assert!(spans.iter().all(|span| span["attributes"]["messaging.message.id"] != "2"), "{spans:?}");
    assert!(
        spans.iter().all(|span| !span["attributes"].to_string().contains("secret")) && !ended.log.contains("secret")
    );
}
