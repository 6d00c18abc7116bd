//! Resolves the placeholders of a shape against a relation.

use std::sync::Arc;

use super::{Finder, Placed, Role, Slot};
use crate::connect::postgres_text::Kind;
use crate::router::json_field::Source;
use crate::router::shape::{Form, Node, Placeholder, ShapedBody, ShapedCell, Template};
use crate::router::{Input, Router};

const BODY: Role = Role { option: "outbox.body", purpose: "a part of the body" };
const HEADER: Role = Role { option: "outbox.headers", purpose: "a header" };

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
        for (name, placeholder) in &self.router.mapping.shape.headers {
            let cell = self.cell(placeholder, HEADER).map(|cell| ShapedCell { is_text: true, ..cell });
            headers.push(Placed::Shaped(Arc::from(name.as_str()), cell));
        }
        headers
    }

    pub(super) fn body(&self, members: &[(String, Template)]) -> Slot<ShapedBody> {
        let mapping = &self.router.mapping;
        let name = mapping.payload_column.clone();
        let payload = self.cell(&Placeholder { name, is_text: false, is_optional: false }, Role::PAYLOAD)?;
        let merges_payload = self.router.mapping.shape.merges_payload;
        Ok(ShapedBody::new(self.members(members)?, payload, merges_payload, mapping.empty_payload_is_tombstone))
    }

    fn members(&self, members: &[(String, Template)]) -> Slot<Vec<(String, Node)>> {
        members.iter().map(|(name, template)| Ok((name.clone(), self.node(template)?))).collect()
    }

    fn node(&self, template: &Template) -> Slot<Node> {
        Ok(match template {
            Template::Constant(json) => Node::Constant(json.clone()),
            Template::Column(placeholder) => Node::Cell(self.cell(placeholder, BODY)?),
            Template::Object(members) => Node::object(self.members(members)?),
            Template::List(elements) => {
                Node::List(elements.iter().map(|element| self.node(element)).collect::<Slot<_>>()?)
            }
        })
    }

    fn cell(&self, placeholder: &Placeholder, role: Role) -> Slot<ShapedCell> {
        let Placeholder { name, is_text, is_optional } = placeholder;
        let mapping = &self.router.mapping;
        let is_payload = *name == self.router.mapping.payload_column;
        let bound = |column, form| ShapedCell { column, form, is_text: *is_text, is_optional: *is_optional };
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
