//! The calls to SQS.

use aws_sdk_sqs::Client;
use aws_sdk_sqs::error::{BuildError, ProvideErrorMetadata as _};
use aws_sdk_sqs::types::{MessageAttributeValue, QueueAttributeName, SendMessageBatchRequestEntry};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_sink::{Pending, SHORT_RETENTION_SECONDS, SendError, unsafe_setting};

use super::entry::{ATTRIBUTE_TYPE, Entry};
use super::{Api, Outcomes, classify};

impl Api for Client {
    fn send_batch(&self, target: String, entries: Vec<Entry>) -> Pending<Outcomes> {
        let mut request = self.send_message_batch().queue_url(&target);
        Box::pin(async move {
            for (index, entry) in entries.into_iter().enumerate() {
                let entry = convert(index, entry).map_err(|error| SendError::unfit(&error.to_string()))?;
                request = request.entries(entry);
            }
            let answer = request.send().await.map_err(|error| classify::request(&target, &error))?;
            let stored = answer.successful().iter().map(|stored| stored.id.clone());
            let mut outcomes: Outcomes = stored.map(|id| (id, Ok(()))).collect();
            for failed in answer.failed() {
                let error = classify::answer(&target, failed.code(), failed.message(), failed.sender_fault());
                outcomes.insert(failed.id.clone(), Err(error));
            }
            Ok(outcomes)
        })
    }

    fn check(&self, target: String) -> Pending<Option<Finding>> {
        let request = self.get_queue_attributes().queue_url(&target).attribute_names(QueueAttributeName::All);
        Box::pin(async move {
            let attributes = match request.send().await {
                Ok(answer) => answer.attributes.unwrap_or_default(),
                Err(error) if error.code().is_some_and(classify::is_forbidden) => {
                    return Ok(Some(unsafe_setting(
                        Subject::other(&target),
                        "walpost may not check it",
                        "allow sqs:GetQueueAttributes",
                    )));
                }
                Err(error) => return Err(classify::request(&target, &error)),
            };
            let retention = attributes.get(&QueueAttributeName::MessageRetentionPeriod);
            let Some(Ok(seconds @ ..SHORT_RETENTION_SECONDS)) = retention.map(|text| text.parse()) else {
                return Ok(None);
            };
            let warning = format!("it drops an event that is not consumed within {seconds} seconds");
            Ok(Some(unsafe_setting(Subject::other(&target), &warning, "raise its MessageRetentionPeriod")))
        })
    }
}

fn convert(index: usize, entry: Entry) -> Result<SendMessageBatchRequestEntry, BuildError> {
    let mut builder = SendMessageBatchRequestEntry::builder()
        .id(index.to_string())
        .message_body(entry.body)
        .set_message_group_id(entry.group)
        .set_message_deduplication_id(entry.deduplication_id);
    for (name, value) in entry.attributes {
        let value = MessageAttributeValue::builder().data_type(ATTRIBUTE_TYPE).string_value(value).build()?;
        builder = builder.message_attributes(name, value);
    }
    builder.build()
}
