//! Infers a schema from a document's values, like `JsonSchemaData.toConnectSchema`.
//!
//! A [`Shape`] is a schema under construction. It gains fields as the objects of an array are merged into it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Settings;
use super::document::{Document, Node, Object};
use crate::connect::expand::{EmptyArrayBehavior, NullBehavior};
use crate::connect::{Field, Schema, SchemaType};

/// The inferred type of a value. Omitted values (nulls and empty arrays) have no shape.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Shape {
    Text,
    Boolean,
    Int32,
    Int64,
    Float64,
    Bytes,
    Array(Box<Shape>),
    Struct(Struct),
}

/// The inferred type of an object.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Struct {
    name: Option<Arc<str>>,
    is_optional: bool,
    fields: Vec<(Arc<str>, Shape)>,
    /// The index of each field by name, built on the first merge.
    indexes: BTreeMap<Arc<str>, usize>,
}

/// Why no shape can be inferred.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum InferenceError {
    /// Debezium also infers no schema and keeps the text. The document has an empty member name, an array of mixed
    /// types, or an array of only nulls.
    Inconsistent,
    /// The struct names, each of which is a full path, exceed the memory budget for the document.
    TooLarge,
}

/// Infers the shape of a document.
pub(super) fn infer(document: &Document<'_>, name: &str, settings: Settings) -> Result<Option<Shape>, InferenceError> {
    let mut inference = Inference {
        settings,
        path: name.to_owned(),
        is_named: true,
        names: BTreeMap::new(),
        name_budget: document.length().saturating_mul(16).saturating_add(1 << 20),
    };
    inference.shape(&document.root)
}

struct Inference {
    settings: Settings,
    /// The dot-separated path from the column to the current value.
    path: String,
    /// Whether `path` names the current value. Elements of an array inside an array are unnamed.
    is_named: bool,
    /// The interned struct names.
    names: BTreeMap<String, Arc<str>>,
    /// The number of bytes left for more struct names.
    name_budget: usize,
}

/// The path state to restore after leaving an object.
struct SavedPath {
    is_named: bool,
    /// The whole path, if the members' paths do not start with it.
    path: Option<String>,
    /// The length of the path, if the members' paths start with it.
    length: usize,
}

impl Inference {
    fn shape(&mut self, node: &Node<'_>) -> Result<Option<Shape>, InferenceError> {
        Ok(Some(match node {
            Node::Null => match self.settings.nulls {
                NullBehavior::Ignore => return Ok(None),
                NullBehavior::OptionalBytes => Shape::Bytes,
            },
            Node::Boolean(_) => Shape::Boolean,
            Node::Integer(number) if i32::try_from(*number).is_ok() => Shape::Int32,
            Node::Integer(_) => Shape::Int64,
            Node::BigInteger | Node::Float(_) => Shape::Float64,
            Node::String(_) => Shape::Text,
            Node::Array(items) if items.is_empty() => match self.settings.empty_arrays {
                EmptyArrayBehavior::Ignore => return Ok(None),
                EmptyArrayBehavior::OptionalString => Shape::Array(Box::new(Shape::Text)),
            },
            Node::Array(items) => Shape::Array(Box::new(self.item(items)?)),
            Node::Object(object) => Shape::Struct(self.structure(object)?),
        }))
    }

    fn structure(&mut self, object: &Object<'_>) -> Result<Struct, InferenceError> {
        let name = self.name()?;
        let mut fields = Vec::with_capacity(object.members.len());
        let saved = self.enter();
        for member in &object.members {
            let length = self.path.len();
            self.path.push_str(&member.name);
            let shape = self.shape(&member.value);
            self.path.truncate(length);
            match shape? {
                Some(_) if member.name.is_empty() => return Err(InferenceError::Inconsistent),
                Some(shape) => fields.push((Arc::from(member.name.as_ref()), shape)),
                None => {}
            }
        }
        self.leave(saved);
        Ok(Struct { name, is_optional: true, fields, indexes: BTreeMap::new() })
    }

    /// Prepares the path for appending member names, and returns the state to pass to `leave`.
    fn enter(&mut self) -> SavedPath {
        let is_named = std::mem::replace(&mut self.is_named, true);
        if !is_named || is_blank(&self.path) {
            return SavedPath { is_named, path: Some(std::mem::take(&mut self.path)), length: 0 };
        }
        let length = self.path.len();
        self.path.push('.');
        SavedPath { is_named, path: None, length }
    }

    fn leave(&mut self, saved: SavedPath) {
        self.is_named = saved.is_named;
        match saved.path {
            Some(path) => self.path = path,
            None => self.path.truncate(saved.length),
        }
    }

    /// Returns the name for a struct at the current path.
    fn name(&mut self) -> Result<Option<Arc<str>>, InferenceError> {
        if !self.is_named {
            return Ok(None);
        }
        if let Some(name) = self.names.get(&self.path) {
            return Ok(Some(name.clone()));
        }
        self.name_budget = self.name_budget.checked_sub(self.path.len()).ok_or(InferenceError::TooLarge)?;
        let name: Arc<str> = Arc::from(self.path.as_str());
        self.names.insert(self.path.clone(), name.clone());
        Ok(Some(name))
    }

    /// Infers an array's element shape: the union of all elements if they are objects, otherwise the shape of the first
    /// non-null element.
    fn item(&mut self, items: &[Node<'_>]) -> Result<Shape, InferenceError> {
        let mut present = items.iter().filter(|item| !matches!(item, Node::Null));
        let sample = present.next().unwrap_or(&Node::Null);
        if !present.all(|item| is_same_type(sample, item)) {
            return Err(InferenceError::Inconsistent);
        }
        if let Node::Object(first) = sample {
            return self.union(first, items).map(Shape::Struct);
        }
        let path = std::mem::take(&mut self.path);
        let was_named = std::mem::replace(&mut self.is_named, false);
        let shape = self.shape(sample);
        self.path = path;
        self.is_named = was_named;
        shape?.ok_or(InferenceError::Inconsistent)
    }

    /// Merges the objects of an array. As in Debezium, a union of different shapes is not optional, so a null element
    /// does not fit it.
    fn union(&mut self, first: &Object<'_>, items: &[Node<'_>]) -> Result<Struct, InferenceError> {
        let mut union = self.structure(first)?;
        let objects = items.iter().filter_map(|item| if let Node::Object(object) = item { Some(object) } else { None });
        for object in objects.skip(1) {
            let shape = self.structure(object)?;
            if !union.is_optional || union != shape {
                union.is_optional = false;
                union.merge(shape);
            }
        }
        Ok(union)
    }
}

/// Returns whether Java's `trim` would leave an empty string.
fn is_blank(text: &str) -> bool {
    text.chars().all(|char| char <= ' ')
}

/// Returns whether two array elements have the same JSON type and, for numbers, the same width.
fn is_same_type(a: &Node<'_>, b: &Node<'_>) -> bool {
    match (a, b) {
        (Node::Integer(a), Node::Integer(b)) => i32::try_from(*a).is_ok() == i32::try_from(*b).is_ok(),
        (Node::Float(_) | Node::BigInteger, Node::Float(_) | Node::BigInteger) => true,
        _ => std::mem::discriminant(a) == std::mem::discriminant(b),
    }
}

impl Shape {
    /// Merges another shape of the same member into this one. Any shape replaces that of a null, and objects and arrays
    /// of objects merge recursively. Otherwise the first shape wins, and values of another type will not fit the
    /// schema.
    fn merge(&mut self, other: Self) {
        match (&mut *self, other) {
            (Self::Bytes, other) => *self = other,
            (Self::Struct(own), Self::Struct(other)) => own.merge(other),
            (Self::Array(own), Self::Array(other)) => own.merge(*other),
            _ => {}
        }
    }

    /// Converts the shape to a schema. Everything except a union is optional.
    pub(super) fn into_schema(self) -> Arc<Schema> {
        let (kind, name, is_optional) = match self {
            Self::Text => (SchemaType::String, None, true),
            Self::Boolean => (SchemaType::Boolean, None, true),
            Self::Int32 => (SchemaType::Int32, None, true),
            Self::Int64 => (SchemaType::Int64, None, true),
            Self::Float64 => (SchemaType::Float64, None, true),
            Self::Bytes => (SchemaType::Bytes, None, true),
            Self::Array(item) => (SchemaType::Array(item.into_schema()), None, true),
            Self::Struct(Struct { name, is_optional, fields, .. }) => {
                let field = |(name, shape): (Arc<str>, Self)| Field { name, schema: shape.into_schema() };
                (SchemaType::Struct(fields.into_iter().map(field).collect()), name, is_optional)
            }
        };
        Arc::new(Schema { name, is_optional, ..Schema::of(kind) })
    }
}

impl Struct {
    fn merge(&mut self, other: Self) {
        if self.indexes.is_empty() {
            self.indexes = self.fields.iter().enumerate().map(|(index, (name, _))| (name.clone(), index)).collect();
        }
        for (name, shape) in other.fields {
            match self.indexes.get(&name).and_then(|index| self.fields.get_mut(*index)) {
                Some((_, own)) => own.merge(shape),
                None => {
                    self.indexes.insert(name.clone(), self.fields.len());
                    self.fields.push((name, shape));
                }
            }
        }
    }
}
