//! What is particular to SQS and SNS.

use std::fs;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::json;
use walpost_testkit::delay::Delay;
use walpost_testkit::destinations::{Aws, HttpServer, Server as _, Webhook};
use walpost_testkit::relay::Says as _;

use crate::support::rig::{LIMIT, eventually};
use crate::support::shop::{MODES, Shop, TOPIC};

#[test]
#[ignore = "slow: starts a JVM"]
fn queue_discards_duplicates_and_takes_any_payload_and_headers() {
    let server = Aws::sqs().unwrap();
    let mut shop = Shop::open("wal", &server, server.port());
    shop.publish_twice(&server, 20);

    let many = "(SELECT jsonb_object_agg('h' || n, 'v') FROM generate_series(1, 20) AS n)";
    shop.write_with_headers("repeat('k', 200)", &format!(r#"{many} || '{{"a b": "\u0001", "empty": ""}}'"#));
    shop.rig.sql(r#"SELECT walpost.enqueue('order', repeat('k', 200), 'E', '"\uffff"')"#);
    shop.rig.sql("SELECT walpost.enqueue('order', 'big', 'E', to_jsonb(repeat('y', 1100000)))");
    shop.catch_up().assert_success();
    let records = server.take(TOPIC).unwrap();
    assert_eq!(["h1", "h9", "a b", "empty"].map(|name| records[0].header(name).unwrap()), ["v", "v", "\u{1}", ""]);
    assert_eq!([records[1].header("walpost-encoding").unwrap(), &records[1].value_text()], ["base64", "Iu+/vyI="]);
    assert!(shop.has_dead_letter("AWS takes at most"));
}

#[test]
#[ignore = "slow: starts a JVM"]
fn request_may_take_as_long_as_the_timeout() {
    let server = Aws::sqs().unwrap();
    let delay = Delay::start().unwrap();
    delay.set_upstream(server.port());
    delay.set_round_trip(Duration::from_secs(8));
    let mut shop = Shop::open("wal", &server, delay.address().port());
    shop.set("sink.sqs", "timeout_ms", "60000");
    shop.write(1, "n");
    let ended = shop.catch_up();
    ended.assert_success();
    assert!(!ended.log.contains("destination_failed"), "{}", ended.log);
    shop.expect(&server, 1);
}

#[test]
fn request_without_an_answer_ends_at_the_timeout() {
    let silent = HttpServer::answering(|_| std::future::pending()).unwrap();
    let mut shop = Shop::open("wal", &Webhook::start().unwrap(), 1);
    shop.rig.configure(|config| config.sink("sqs"));
    shop.set("sink.sqs", "queue_url", &format!("'http://127.0.0.1:{}/1/q.fifo'", silent.port()));
    for key in ["region", "access_key_id", "secret_access_key"] {
        shop.set("sink.sqs", key, "'test'");
    }
    shop.set("sink.sqs", "timeout_ms", "300");
    shop.write(1, "n");
    let relay = shop.rig.start();
    eventually("a timeout", || relay.log().contains("no response within 300ms"));
}

#[test]
#[ignore = "slow: starts moto"]
fn check_and_run_report_targets_that_lose_or_reorder_events() {
    let server = Aws::sns().unwrap();
    let mut shop = Shop::open("wal", &server, server.port());
    shop.write(1, "n");
    assert!(!shop.call("check").output.contains("destination_unsafe"));
    let ends = "TopicArn=arn:aws:sns:ACCOUNT:outbox-event-order.fifo&Endpoint=arn:aws:sqs:ACCOUNT:standard";
    let ends = ends.replace("ACCOUNT", "us-east-1:123456789012");
    server.call_sqs("CreateQueue", &json!({"QueueName": "standard"})).unwrap();
    server.call_sns(&format!("Action=Subscribe&Protocol=sqs&{ends}")).unwrap();
    shop.call("check").assert_said(0, &["standard does not keep the order"]);
    shop.set("sink.sns", "topic_arn", "'arn:aws:sns:us-east-1:123456789012:plain'");
    server.call_sns("Action=CreateTopic&Name=plain").unwrap();
    shop.call("check").assert_said(5, &["not FIFO", "no confirmed subscription"]);
    shop.set("sink.sns", "topics_without_subscribers", "'*'");
    shop.call("check").assert_said(0, &["not FIFO"]);

    shop.rig.configure(|config| config.sink("sqs"));
    let queue = format!("'{}/123456789012/brief'", server.url());
    shop.set("sink.sqs", "queue_url", &queue);
    shop.set("sink.sqs", "endpoint", &format!("'{}'", server.url()));
    for (key, value) in [("region", "'us-east-1'"), ("access_key_id", "'test'"), ("secret_access_key", "'test'")] {
        shop.set("sink.sqs", key, value);
    }
    assert!(shop.call("check").output.says("error: [destination_route_closed] … brief"));
    let brief = json!({"QueueName": "brief", "Attributes": {"MessageRetentionPeriod": "60"}});
    server.call_sqs("CreateQueue", &brief).unwrap();
    shop.call("check").assert_said(0, &["within 60 seconds"]);
}

#[test]
#[ignore = "slow: starts moto"]
fn sns_topic_without_a_subscription_is_closed_until_it_has_one() {
    let server = Aws::sns().unwrap();
    for mode in MODES {
        let shop = Shop::open(mode, &server, server.port());
        let fifo = "Attributes.entry.1.key=FifoTopic&Attributes.entry.1.value=true";
        server.call_sns(&format!("Action=CreateTopic&Name=outbox-event-{mode}.fifo&{fifo}")).unwrap();
        shop.rig.sql(&format!("SELECT walpost.enqueue('{mode}', 'k', 'E', '1')"));
        let relay = shop.rig.start();
        relay.wait_for_log("[destination_route_closed] … no confirmed subscription", LIMIT).unwrap();
        let topic = format!("outbox.event.{mode}");
        server.create_topic(&topic).unwrap();
        eventually("the event", || !server.take(&topic).unwrap().is_empty());
    }
}

/// "Amazon SNS endpoints and quotas" allows an account 30 calls of `ListSubscriptionsByTopic` a second.
#[test]
fn sns_is_asked_for_subscriptions_within_its_quota() {
    const TOPICS: usize = 40;
    let listed_at = Arc::<Mutex<Vec<Instant>>>::default();
    let seen = Arc::clone(&listed_at);
    let service = HttpServer::answering(move |request| {
        let (action, result) = if String::from_utf8_lossy(request.body()).contains("Action=PublishBatch") {
            ("PublishBatch", "<Successful><member><Id>0</Id></member></Successful>")
        } else {
            seen.lock().unwrap().push(Instant::now());
            let subscriptions =
                "<Subscriptions><member><SubscriptionArn>arn:a</SubscriptionArn></member></Subscriptions>";
            ("ListSubscriptionsByTopic", subscriptions)
        };
        std::future::ready((
            200,
            format!("<{action}Response><{action}Result>{result}</{action}Result></{action}Response>"),
        ))
    });
    let service = service.unwrap();
    let mut shop = Shop::open("wal", &Webhook::start().unwrap(), 1);
    shop.rig.walpost.set_variable("AWS_EC2_METADATA_DISABLED", "true");
    shop.rig.configure(|config| config.sink("sns"));
    shop.set("sink.sns", "topic_arn", "'arn:aws:sns:us-east-1:1:{topic}.fifo'");
    shop.set("sink.sns", "endpoint", &format!("'http://127.0.0.1:{}'", service.port()));
    for key in ["access_key_id", "secret_access_key"] {
        shop.set("sink.sns", key, "'test'");
    }
    shop.rig
        .sql(&format!("SELECT walpost.enqueue('r' || n, n::text, 'E', '1') FROM generate_series(1, {TOPICS}) AS n"));
    shop.catch_up().assert_success();
    let listed_at = listed_at.lock().unwrap();
    assert!(listed_at.len() >= TOPICS);
    assert!(listed_at.windows(31).all(|calls| calls[30] - calls[0] > Duration::from_secs(1)));
}

#[test]
fn sns_gives_the_type_and_the_files_headers_an_attribute_or_refuses_the_file() {
    let requests = Arc::<Mutex<Vec<String>>>::default();
    let seen = Arc::clone(&requests);
    let topic = HttpServer::answering(move |request| {
        let form = String::from_utf8_lossy(request.body()).into_owned();
        if !form.contains("Action=PublishBatch") {
            let denial = "<ErrorResponse><Error><Code>AuthorizationError</Code></Error></ErrorResponse>";
            return std::future::ready((403, denial.to_owned()));
        }
        seen.lock().unwrap().push(form);
        let result = "<PublishBatchResult><Successful><member><Id>0</Id></member></Successful></PublishBatchResult>";
        std::future::ready((200, format!("<PublishBatchResponse>{result}</PublishBatchResponse>")))
    });
    let topic = topic.unwrap();
    let mut shop = Shop::open("wal", &Webhook::start().unwrap(), 1);
    shop.rig.walpost.set_variable("AWS_EC2_METADATA_DISABLED", "true");
    shop.rig.configure(|config| config.sink("sns"));
    shop.set("sink.sns", "topic_arn", "'arn:aws:sns:us-east-1:1:events.fifo'");
    shop.set("sink.sns", "endpoint", &format!("'http://127.0.0.1:{}'", topic.port()));
    for key in ["access_key_id", "secret_access_key"] {
        shop.set("sink.sns", key, "'test'");
    }
    shop.rig.sql("ALTER TABLE outbox ALTER payload DROP NOT NULL");
    let five = "v = 'a', w = 'a', x = 'a', y = '{aggregate_id}', z = '{aggregate_id}'";
    shop.rig.configure(|config| config.outbox_key("headers", &format!("{{ {five} }}")));
    let many = "(SELECT jsonb_object_agg('a' || n, 'v') FROM generate_series(1, 20) AS n)";
    shop.write_with_headers("'k'", many);
    shop.rig.sql(&format!("SELECT walpost.enqueue('order', 'k', 'Gone', NULL, {many}, tombstone => true)"));
    shop.catch_up().assert_success();
    let requests = requests.lock().unwrap().clone();
    assert_eq!(requests.len(), 2);
    for form in &requests {
        let names = Vec::from_iter(form.split('&').filter_map(|field| Some(field.split_once(".Name=")?.1)));
        assert_eq!(names.len(), 10, "{names:?}");
        for name in ["id", "walpost-topic", "walpost-headers", "event_type", "v", "w", "x", "y", "z"] {
            assert!(names.contains(&name), "{name}: {names:?}");
        }
    }
    assert!(requests[1].contains("Name=walpost-tombstone"));

    shop.rig.configure(|config| config.outbox_key("headers", &format!("{{ u = 'a', {five} }}")));
    let refused = shop.call("config check");
    assert!(!refused.status.success());
    assert!(format!("{}{}", refused.output, refused.log).says("[config_conflict] … 7 headers"));
}

#[test]
#[ignore = "slow: starts moto"]
fn default_chain_exchanges_a_web_identity_token() {
    let server = Aws::sns().unwrap();
    let mut shop = Shop::open("wal", &server, server.port());
    for key in ["access_key_id", "secret_access_key"] {
        shop.rig.configure(|config| config.unset("sink.sns", key));
    }
    let token = shop.rig.walpost.folder().join("token");
    fs::write(&token, "token").unwrap();
    for (name, value) in [
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_ENDPOINT_URL_STS", &server.url()),
        ("AWS_ACCESS_KEY_ID", ""),
        ("AWS_CONFIG_FILE", "/dev/null"),
        ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
    ] {
        shop.rig.walpost.set_variable(name, value);
    }
    shop.write(3, "n");
    shop.catch_up().assert_said(6, &["cannot load AWS credentials"]);
    shop.rig.walpost.set_variable("AWS_WEB_IDENTITY_TOKEN_FILE", token.to_str().unwrap());
    shop.rig.walpost.set_variable("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/relay");
    shop.catch_up().assert_success();
    shop.expect(&server, 3);
}

#[test]
fn rotated_key_of_a_profile_is_read_again() {
    let mut shop = Shop::open("wal", &Webhook::start().unwrap(), 1);
    let keys = shop.rig.walpost.folder().join("keys");
    let rotate =
        |id: &str| fs::write(&keys, format!("[p]\naws_access_key_id = {id}\naws_secret_access_key = x\n")).unwrap();
    let current = keys.clone();
    let queue = HttpServer::answering(move |request| {
        let signature = request.headers()["authorization"].to_str().unwrap();
        let id = signature.split(['=', '/']).nth(1).unwrap();
        std::future::ready(match fs::read_to_string(&current).unwrap().contains(id) {
            true => (200, json!({"Successful": [{"Id": "0"}]}).to_string()),
            false => (403, json!({"__type": "InvalidClientTokenId"}).to_string()),
        })
    });
    let queue = queue.unwrap();
    for variable in ["AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"] {
        shop.rig.walpost.set_variable(variable, keys.to_str().unwrap());
    }
    shop.rig.walpost.set_variable("AWS_EC2_METADATA_DISABLED", "true");
    shop.rig.configure(|config| config.sink("sqs"));
    shop.set("sink.sqs", "queue_url", &format!("'http://127.0.0.1:{}/1/q.fifo'", queue.port()));
    shop.set("sink.sqs", "region", "'us-east-1'");
    shop.set("sink.sqs", "profile", "'p'");
    rotate("OLD");
    let _relay = shop.rig.start();
    shop.write(1, "n");
    shop.call("wait").assert_success();
    rotate("NEW");
    shop.write(1, "n");
    shop.call("wait").assert_success();
}
