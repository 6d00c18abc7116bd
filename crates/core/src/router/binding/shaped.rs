//! Resolves the placeholders of a shape against a relation.

use std::sync::Arc;

use super::{Finder, KeySource, Placed, Role, Route, Slot, TypedRole};
use crate::connect::postgres_text::{Kind, oid};
use crate::router::json_field::Source;
use crate::router::shape::{Form, Joined, JoinedPart, Member, Node, ShapedBody, ShapedCell};
use crate::router::template::{Conversion, Part, Placeholder, Template};
use crate::router::{Input, Router};

const BODY: Role = Role { option: "outbox.body", purpose: "a part of the body" };
const HEADER: Role = Role { option: "outbox.headers", purpose: "a header" };
const KEY: Role = Role { option: "outbox.key", purpose: "a part of the key" };
const TOPIC: Role = Role { option: "outbox.topic", purpose: "a part of the topic" };

pub(super) struct ShapeBinder<'b, 'extended, 'own> {
    pub(super) router: &'b Router,
    /// Finds the columns, including the appended ones.
    pub(super) finder: &'b Finder<'b, 'extended>,
    /// Finds the table's own columns, which an appended one may hide.
    pub(super) documents: &'b Finder<'b, 'own>,
}

impl ShapeBinder<'_, '_, '_> {
    pub(super) fn headers(&self) -> Vec<Placed> {
        let mut headers = Vec::new();
        for (name, template) in &self.router.mapping.shape.headers {
            headers.push(Placed::Shaped(Arc::from(name.as_str()), self.joined(template, HEADER)));
        }
        headers
    }

    pub(super) fn key(&self) -> Slot<KeySource> {
        let Router { mapping, connector, .. } = self.router;
        match &mapping.shape.key {
            Some(template) => self.joined(template, KEY).map(KeySource::Joined),
            None => self.finder.converted(&mapping.key_column, Role::KEY, &connector.key).map(KeySource::Converted),
        }
    }

    pub(super) fn route(&self) -> Slot<Route> {
        let Router { mapping, routes, .. } = self.router;
        let Some(template) = &mapping.shape.topic else { return self.finder.route(mapping, routes) };
        let lists_routes = !mapping.route_mapping.topics.is_empty();
        let column = lists_routes.then(|| self.finder.typed(&mapping.route_column, Role::ROUTE)).transpose()?;
        Ok(Route::Joined(self.joined(template, TOPIC)?, column, Arc::clone(routes)))
    }

    fn joined(&self, template: &Template, role: Role) -> Slot<Joined> {
        let mut parts = Vec::new();
        for part in &template.parts {
            parts.push(match part {
                Part::Text(text) => JoinedPart::Text(text.clone()),
                Part::Schema => JoinedPart::Text(self.finder.schema.to_owned()),
                Part::Position => JoinedPart::Position,
                Part::Transaction => JoinedPart::Transaction,
                Part::Column(placeholder) => {
                    JoinedPart::Cell(ShapedCell { is_text: true, ..self.cell(placeholder, role)? })
                }
            });
        }
        Ok(Joined(parts))
    }

    pub(super) fn body(&self, members: &[(String, Member)]) -> Slot<ShapedBody> {
        let mapping = &self.router.mapping;
        let payload = self.cell(&Placeholder::of(&mapping.payload_column), Role::PAYLOAD)?;
        let merges_payload = self.router.mapping.shape.merges_payload;
        Ok(ShapedBody::new(self.members(members)?, payload, merges_payload, mapping.empty_payload_is_tombstone))
    }

    fn members(&self, members: &[(String, Member)]) -> Slot<Vec<(String, Node)>> {
        members.iter().map(|(name, member)| Ok((name.clone(), self.node(member)?))).collect()
    }

    fn node(&self, member: &Member) -> Slot<Node> {
        Ok(match member {
            Member::Constant(json) => Node::Constant(json.clone()),
            Member::Template(template) => match &template.parts[..] {
                [Part::Column(placeholder)] => Node::Cell(self.cell(placeholder, BODY)?),
                _ => Node::Joined(self.joined(template, BODY)?),
            },
            Member::Object(members) => Node::object(self.members(members)?),
            Member::List(elements) => {
                Node::List(elements.iter().map(|element| self.node(element)).collect::<Slot<_>>()?)
            }
        })
    }

    fn cell(&self, placeholder: &Placeholder, role: Role) -> Slot<ShapedCell> {
        let Placeholder { name, is_text, is_optional, conversion } = placeholder;
        let mapping = &self.router.mapping;
        let is_payload = *name == self.router.mapping.payload_column;
        let is_lower = *conversion == Some(Conversion::Lower);
        let is_text = *is_text || is_lower;
        let bound = |column, form| ShapedCell { column, form, is_text, is_optional: *is_optional, is_lower };
        let unit = match conversion {
            Some(Conversion::Millis) => Some(1000),
            Some(Conversion::Seconds) => Some(1_000_000),
            Some(Conversion::Lower) | None => None,
        };
        if let Some(unit) = unit {
            let accepts = |kind, _| matches!(kind, Kind::Timestamp | Kind::Timestamptz | Kind::Other(oid::INTERVAL));
            let accepted = "timestamp, timestamptz or interval for |millis and |seconds";
            let column = self.finder.typed(name, TypedRole { role, accepts, accepted })?;
            let form = match column.kind {
                Kind::Other(oid::INTERVAL) => Form::Interval(unit),
                _ => Form::Epoch(unit, mapping.time_zone.clone()),
            };
            return Ok(bound(column, form));
        }
        if let Source::Json(field) = self.router.source(name)
            && !is_payload
        {
            let document = self.documents.typed(&field.column, Role::DOCUMENT)?;
            return Ok(bound(document, Form::Field(field.clone())));
        }
        let (column, _) = self.finder.find(name, role)?;
        let form = match Form::of(column.kind, mapping.shape.time_format.as_ref(), mapping.time_zone.as_ref()) {
            // The payload of a message only claims to have the type json.
            Form::Json if mapping.input == Input::Messages => Form::Payload,
            Form::Text if is_payload && matches!(column.kind, Kind::Text | Kind::Bytea | Kind::Other(_)) => {
                Form::Payload
            }
            form => form,
        };
        Ok(bound(column, form))
    }
}
