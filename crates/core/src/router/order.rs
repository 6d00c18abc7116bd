//! Which rows share an order.
//!
//! Rows with different keys never do. A dead letter parks the later rows that share its order, so every part of
//! walpost that parks rows takes its answer from [`Router::order_scope`].

use std::sync::Arc;

use super::Router;
use super::topic::{TopicCache, uses_schema};

/// The rows of one key that keep their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OrderScope {
    /// All of them.
    Key,
    /// Those with the same route, because each route has a topic of its own.
    Route,
    /// Those with the same topic, which several routes can share.
    Topic,
}

impl Router {
    /// Returns which rows of one key keep their order.
    #[must_use]
    pub fn order_scope(&self) -> OrderScope {
        // A route that is not listed yet may later get any topic, and so may one that is joined with another column.
        let may_join_any_topic = self.mapping.route_mapping.rejects_unlisted || self.mapping.shape.topic.is_some();
        if self.mapping.orders_across_topics || may_join_any_topic || self.routes.only_topic().is_some() {
            OrderScope::Key
        } else if self.routes.has_distinct_topics() {
            OrderScope::Route
        } else {
            OrderScope::Topic
        }
    }

    /// Returns whether a failed row parks its key in several topics.
    #[must_use]
    pub fn orders_several_topics(&self) -> bool {
        self.order_scope() == OrderScope::Key && self.routes.only_topic().is_none()
    }

    /// Returns whether rows of one key with these routes keep their order.
    #[must_use]
    pub fn keeps_order(&self, one: Option<&[u8]>, other: Option<&[u8]>) -> bool {
        one == other
            || match self.order_scope() {
                OrderScope::Key => true,
                OrderScope::Route => false,
                OrderScope::Topic => self.topic_of(one).is_some_and(|topic| self.topic_of(other) == Some(topic)),
            }
    }

    /// Returns whether a route is NULL or makes no legal topic. A correction can give its row any topic.
    #[must_use]
    pub fn is_unroutable(&self, route: Option<&[u8]>) -> bool {
        match route {
            // The route alone does not decide, and the whole key shares an order anyway.
            _ if self.mapping.shape.topic.is_some() => false,
            Some(_) => self.topic_of(route).is_none(),
            None => self.routes.only_topic().is_none(),
        }
    }

    /// Returns the topic of the rows that share an order with this route, or `None` if they can have any.
    #[must_use]
    pub fn parked_topic(&self, route: Option<&[u8]>) -> Option<Arc<str>> {
        if uses_schema(&self.mapping) {
            return None;
        }
        match self.order_scope() {
            OrderScope::Key => self.routes.only_topic().cloned(),
            OrderScope::Route | OrderScope::Topic => self.topic_of(route),
        }
    }

    /// Returns whether some row could go to this topic.
    #[must_use]
    pub fn may_publish_to(&self, topic: &str) -> bool {
        match self.only_topic() {
            Some(only) => only == topic,
            None => {
                !topic.is_empty()
                    && (topic.starts_with(self.topic_prefix()) || self.named_topics().any(|named| named == topic))
            }
        }
    }

    /// Returns the topic of a route, if that alone gives it one. A sample name stands in for `${schema}`.
    #[must_use]
    pub fn topic_of(&self, route: Option<&[u8]>) -> Option<Arc<str>> {
        if self.mapping.shape.topic.is_some() {
            return self.routes.listed_topic(route).map(Arc::from);
        }
        self.routes.topic(route?, &mut TopicCache::default()).ok()
    }
}
