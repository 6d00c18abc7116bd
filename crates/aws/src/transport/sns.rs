//! The calls to SNS.

use std::time::Duration;

use aws_sdk_sns::Client;
use aws_sdk_sns::error::{BuildError, ProvideErrorMetadata as _};
use aws_sdk_sns::operation::list_subscriptions_by_topic::ListSubscriptionsByTopicOutput;
use aws_sdk_sns::types::{MessageAttributeValue, PublishBatchRequestEntry};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_sink::{Pending, SendError, Subscribers, unsafe_setting};

use super::entry::{ATTRIBUTE_TYPE, Entry};
use super::{Api, Outcomes, classify};

/// The time between two calls of `ListSubscriptionsByTopic`. An account may make 30 a second in each region, which AWS does
/// not raise ("Amazon SNS endpoints and quotas"). This leaves half of them to a second instance or to `walpost check`.
const LIST_INTERVAL: Duration = Duration::from_millis(70);

/// Waits until this process may make that call again.
async fn await_turn() {
    static LAST_CALL: Mutex<Option<Instant>> = Mutex::const_new(None);
    let mut last_call = LAST_CALL.lock().await;
    if let Some(last_call) = *last_call {
        sleep_until(last_call + LIST_INTERVAL).await;
    }
    *last_call = Some(Instant::now());
}

impl Api for Client {
    fn send_batch(&self, target: String, entries: Vec<Entry>) -> Pending<Outcomes> {
        let mut request = self.publish_batch().topic_arn(&target);
        Box::pin(async move {
            for (index, entry) in entries.into_iter().enumerate() {
                let entry = convert(index, entry).map_err(|error| SendError::unfit(&error.to_string()))?;
                request = request.publish_batch_request_entries(entry);
            }
            let answer = request.send().await.map_err(|error| classify::request(&target, &error))?;
            let stored = answer.successful().iter().filter_map(|stored| stored.id.clone());
            let mut outcomes: Outcomes = stored.map(|id| (id, Ok(()))).collect();
            for failed in answer.failed() {
                let error = classify::answer(&target, failed.code(), failed.message(), failed.sender_fault());
                outcomes.insert(failed.id.clone(), Err(error));
            }
            Ok(outcomes)
        })
    }

    fn check(&self, target: String) -> Pending<Option<Finding>> {
        let request = self.list_subscriptions_by_topic().topic_arn(&target);
        Box::pin(async move {
            await_turn().await;
            let answer = match request.send().await {
                Ok(answer) => answer,
                Err(error) if error.code().is_some_and(classify::is_forbidden) => {
                    return Ok(Some(unsafe_setting(
                        Subject::other(&target),
                        "walpost may not check it",
                        "allow sns:ListSubscriptionsByTopic",
                    )));
                }
                Err(error) => return Err(classify::request(&target, &error)),
            };
            Ok(risk(&target, &answer))
        })
    }

    fn subscribers(&self, target: String) -> Pending<Subscribers> {
        let request = self.list_subscriptions_by_topic().topic_arn(&target);
        Box::pin(async move {
            await_turn().await;
            let listed = match request.send().await {
                Ok(listed) => listed,
                Err(error) if error.code().is_some_and(classify::is_forbidden) => return Ok(Subscribers::Present),
                Err(error) => return Err(classify::request(&target, &error)),
            };
            // A pending subscription has a word in place of its ARN.
            let mut arns = listed.subscriptions().iter().filter_map(|subscription| subscription.subscription_arn());
            if listed.next_token.is_some() || arns.any(|arn| arn.starts_with("arn:")) {
                return Ok(Subscribers::Present);
            }
            let what = format!("the SNS topic {target} has no confirmed subscription");
            Ok(Subscribers::Absent(SendError::unsubscribed("sns", &what, "subscribe a queue to it")))
        })
    }
}

fn risk(target: &str, listed: &ListSubscriptionsByTopicOutput) -> Option<Finding> {
    let mut endpoints = listed.subscriptions().iter().filter_map(|subscription| subscription.endpoint());
    let standard = endpoints.find(|endpoint| target.ends_with(".fifo") && !endpoint.ends_with(".fifo"))?;
    Some(unsafe_setting(
        Subject::other(target),
        &format!("its subscriber {standard} does not keep the order"),
        "use a FIFO queue",
    ))
}

fn convert(index: usize, entry: Entry) -> Result<PublishBatchRequestEntry, BuildError> {
    let mut builder = PublishBatchRequestEntry::builder()
        .id(index.to_string())
        .message(entry.body)
        .set_message_group_id(entry.group)
        .set_message_deduplication_id(entry.deduplication_id);
    for (name, value) in entry.attributes {
        let value = MessageAttributeValue::builder().data_type(ATTRIBUTE_TYPE).string_value(value).build()?;
        builder = builder.message_attributes(name, value);
    }
    builder.build()
}
