//! The stand-ins for AWS: ElasticMQ for SQS, and moto for SNS. Neither checks signatures.
//!
//! They keep their data in memory, and have a fixed size limit. The relay therefore reaches them through a gateway,
//! which can be killed, and which pads an oversized payload until the stand-in rejects it.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::{Arc, Mutex};

use hyper::{Response, StatusCode};
use serde_json::{Value, json};

use super::client::{self, READ_WAIT, failed, retry};
use super::{HttpServer, Message, OVERSIZED, PASSWORD, Request, Server};
use crate::clock::sleep_for;
use crate::consumer::Received;
use crate::failure::Error;
use crate::relay::Config;
use crate::servers::{Scratch, Service, Tool, elasticmq_class_path, ports};

const PADDED_BYTES: usize = 300_000;

/// The system attributes that the sender of a message sets.
const FIFO_ATTRIBUTES: [&str; 2] = ["MessageGroupId", "MessageDeduplicationId"];

/// moto's default.
const ACCOUNT: &str = "123456789012";

/// A FIFO queue for each topic. For SNS, it subscribes to a FIFO topic of the same name.
pub struct Aws {
    sink: &'static str,
    gateway: HttpServer,
    /// Its lock also keeps the requests apart, because moto is not made for concurrent ones.
    is_limited: Arc<Mutex<bool>>,
    stand_in: Service,
    _dir: Scratch,
}

impl Aws {
    /// Starts ElasticMQ.
    ///
    /// # Errors
    ///
    /// Fails if it cannot be installed, or does not start.
    pub fn sqs() -> Result<Self, Error> {
        let port = ports::free()?;
        let mut java = Command::new("java");
        java.args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", &format!("-Daws.accountId={ACCOUNT}")]);
        java.args(["-Drest-sqs.bind-hostname=127.0.0.1", &format!("-Drest-sqs.bind-port={port}")]);
        java.args(["-Drest-stats.enabled=false", "-cp", &elasticmq_class_path()?, "org.elasticmq.server.Main"]);
        Self::start("sqs", java, port)
    }

    /// Starts moto.
    ///
    /// # Errors
    ///
    /// Fails if it cannot be installed, or does not start.
    pub fn sns() -> Result<Self, Error> {
        let port = ports::free()?;
        let mut moto = Tool::MOTO.command()?;
        moto.args(["-H", "127.0.0.1", "-p", &port.to_string()]).env("AWS_EC2_METADATA_DISABLED", "true");
        Self::start("sns", moto, port)
    }

    fn start(sink: &'static str, command: Command, port: u16) -> Result<Self, Error> {
        let dir = Scratch::new(sink)?;
        let mut stand_in = Service::spawn(sink, command, dir.path().into(), port)?;
        stand_in.ensure_ready()?;
        let is_limited = Arc::<Mutex<bool>>::default();
        let pads = Arc::clone(&is_limited);
        let gateway = HttpServer::serve(Arc::new(move |request| {
            let pads = client::lock(&pads);
            Box::pin(std::future::ready(forward(&request, port, *pads).unwrap_or_else(|error| bad_gateway(&error))))
        }))?;
        Ok(Self { sink, gateway, is_limited, stand_in, _dir: dir })
    }

    /// Returns the stand-in's own URL.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.stand_in.port)
    }

    /// Calls an action of SQS.
    ///
    /// # Errors
    ///
    /// Fails unless it succeeds in time.
    pub fn call_sqs(&self, action: &str, arguments: &Value) -> Result<Value, Error> {
        let headers = format!("content-type: application/x-amz-json-1.0\r\nx-amz-target: AmazonSQS.{action}");
        self.post("sqs", &headers, &arguments.to_string())?.parse().map_err(failed)
    }

    /// Calls SNS with a query string.
    ///
    /// # Errors
    ///
    /// Fails unless it succeeds in time.
    pub fn call_sns(&self, query: &str) -> Result<(), Error> {
        self.post("sns", "content-type: application/x-www-form-urlencoded", query).map(drop)
    }

    /// moto takes the service from the signature's scope.
    fn post(&self, service: &str, headers: &str, body: &str) -> Result<String, Error> {
        let scope = format!("test/20260101/us-east-1/{service}/aws4_request");
        let headers = format!("{headers}\r\nauthorization: AWS4-HMAC-SHA256 Credential={scope}, Signature=0\r\n");
        retry(|| match client::http(self.stand_in.port, "POST /", &headers, body)? {
            (200, answer) => Ok(answer),
            (status, answer) => Err(failed(format!("{status} {answer}"))),
        })
    }
}

impl Server for Aws {
    fn ports(&self) -> Vec<u16> {
        vec![self.gateway.port()]
    }

    fn configure(&self, config: Config, ports: &[u16]) -> Config {
        let origin = format!("http://127.0.0.1:{}", ports[0]);
        let target = match self.sink {
            "sqs" => vec![("queue_url", format!("{origin}/{ACCOUNT}/{{topic}}.fifo")), ("region", "us-east-1".into())],
            _ => vec![("topic_arn", arn("sns", "{topic}.fifo"))],
        };
        let shared = [("endpoint", origin), ("access_key_id", "test".into()), ("secret_access_key", PASSWORD.into())];
        let mut config = config.sink(self.sink);
        for (key, value) in target.into_iter().chain(shared) {
            config = config.set(&format!("sink.{}", self.sink), key, &format!("'{value}'"));
        }
        config
    }

    fn create_topic(&self, topic: &str) -> Result<(), Error> {
        let name = name_of(topic);
        let attributes = json!({"FifoQueue": "true", "VisibilityTimeout": "600"});
        self.call_sqs("CreateQueue", &json!({"QueueName": name, "Attributes": attributes}))?;
        if self.sink == "sns" {
            // A relay must not publish between these two calls.
            let _turn = client::lock(&self.is_limited);
            let flag = "Attributes.entry.1.value=true&Attributes.entry.1.key";
            self.call_sns(&format!("Action=CreateTopic&Name={name}&{flag}=FifoTopic"))?;
            let ends = format!("TopicArn={}&Endpoint={}", arn("sns", &name), arn("sqs", &name));
            self.call_sns(&format!("Action=Subscribe&Protocol=sqs&{ends}&{flag}=RawMessageDelivery"))?;
        }
        Ok(())
    }

    fn load_divisor(&self) -> u32 {
        if self.sink == "sqs" { 12 } else { 60 }
    }

    fn limit_size(&self, is_limited: bool) -> Result<(), Error> {
        *client::lock(&self.is_limited) = is_limited;
        Ok(())
    }

    fn take_messages(&self, topic: &str) -> Result<Vec<Message>, Error> {
        let url = format!("{}/{ACCOUNT}/{}", self.url(), name_of(topic));
        let receive = json!({
            "QueueUrl": url,
            "MaxNumberOfMessages": 10,
            "AttributeNames": FIFO_ATTRIBUTES,
            "MessageAttributeNames": ["All"],
        });
        let mut taken = Vec::new();
        let turn = client::lock(&self.is_limited);
        while let Value::Array(messages) = self.call_sqs("ReceiveMessage", &receive)?["Messages"].take()
            && !messages.is_empty()
        {
            let receipt =
                |message: &Value| json!({"Id": message["MessageId"], "ReceiptHandle": message["ReceiptHandle"]});
            let receipts: Vec<Value> = messages.iter().map(receipt).collect();
            self.call_sqs("DeleteMessageBatch", &json!({"QueueUrl": url, "Entries": receipts}))?;
            taken.extend(messages.iter().map(message_of));
        }
        drop(turn);
        sleep_for(READ_WAIT);
        Ok(taken)
    }

    fn record_in(&self, mut message: Message) -> Received {
        let packed = message.fields.get("walpost-headers").and_then(|json| serde_json::from_slice::<Value>(json).ok());
        for (name, value) in packed.as_ref().and_then(Value::as_object).into_iter().flatten() {
            message.fields.insert(name.clone(), bytes(value));
        }
        client::record_with_encoded_key(message)
    }

    fn kill(&mut self) -> Result<(), Error> {
        self.gateway.kill();
        Ok(())
    }

    fn start_again(&mut self) -> Result<(), Error> {
        self.gateway.start_again()
    }
}

fn forward(request: &Request, port: u16, pads: bool) -> Result<Response<String>, Error> {
    let mut body = String::from_utf8_lossy(request.body()).into_owned();
    if pads {
        body = body.replace(&"x".repeat(OVERSIZED), &"x".repeat(PADDED_BYTES));
    }
    let line = |name| Some(format!("{name}: {}\r\n", request.headers().get(name)?.to_str().ok()?));
    let headers: String = ["authorization", "content-type", "x-amz-target"].into_iter().filter_map(line).collect();
    let (status, answer) = client::http(port, "POST /", &headers, &body)?;
    Response::builder().status(status).body(answer).map_err(failed)
}

fn bad_gateway(error: &Error) -> Response<String> {
    let mut response = Response::new(error.to_string());
    *response.status_mut() = StatusCode::BAD_GATEWAY;
    response
}

fn name_of(topic: &str) -> String {
    format!("{}.fifo", topic.replace('.', "-"))
}

fn arn(service: &str, name: &str) -> String {
    format!("arn:aws:{service}:us-east-1:{ACCOUNT}:{name}")
}

fn message_of(message: &Value) -> Message {
    let mut fields = BTreeMap::new();
    for (name, attribute) in message["MessageAttributes"].as_object().into_iter().flatten() {
        fields.insert(name.clone(), bytes(&attribute["StringValue"]));
    }
    for name in FIFO_ATTRIBUTES {
        fields.extend(message["Attributes"].get(name).map(|value| (format!("sqs.{name}"), bytes(value))));
    }
    Message { fields, body: bytes(&message["Body"]) }
}

fn bytes(text: &Value) -> Vec<u8> {
    text.as_str().unwrap_or_default().as_bytes().to_vec()
}
