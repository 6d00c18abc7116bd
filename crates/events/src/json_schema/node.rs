//! Walks through a JSON Schema and its references.

use referencing::{Draft, Registry, Resolver, Uri};
use serde_json::Value;

/// A subschema, and the resolver for its references.
#[derive(Clone)]
pub(crate) struct Node<'a> {
    pub(crate) schema: &'a Value,
    resolver: Resolver<'a>,
}

impl<'a> Node<'a> {
    /// Enters a schema. `registry` has it under the URI `base`, and has all that it refers to.
    pub(crate) fn root(schema: &'a Value, registry: &'a Registry<'a>, base: &Uri<String>) -> Self {
        Self { schema, resolver: registry.resolver(base.clone()) }.child(schema)
    }

    /// Enters a subschema, whose `$id` may change the base of its references.
    pub(crate) fn child(&self, schema: &'a Value) -> Self {
        let resource = Draft::default().create_resource_ref(schema);
        let resolver = match self.resolver.in_subresource(resource) {
            Ok(resolver) => resolver,
            Err(_) => self.resolver.clone(),
        };
        Self { schema, resolver }
    }

    /// Follows `$ref`.
    pub(crate) fn target(&self) -> Option<Self> {
        self.follow("$ref")
    }

    /// Follows the reference under a keyword.
    pub(super) fn follow(&self, keyword: &str) -> Option<Self> {
        let reference = self.schema.get(keyword)?.as_str()?;
        let resolved = self.resolver.lookup(reference).ok()?;
        let (schema, resolver, _) = resolved.into_inner();
        Some(Self { schema, resolver })
    }
}
