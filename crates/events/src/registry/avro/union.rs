//! Chooses the branch of a union.
//!
//! A value takes the first branch that fits. Records are the exception, because two events often have the same fields:
//! the record name decides, then the fewest missing fields, and a tie is an error.

use std::ops::Range;

use apache_avro::Schema;
use apache_avro::schema::{RecordSchema, UuidSchema};
use serde_json::value::RawValue;

use super::Writer;
use crate::json::{self, Kind, Member};
use crate::registry::{Mismatch, lenient, resembles, write_count};

/// A record that a value fits.
struct Fit<'s> {
    index: usize,
    record: &'s RecordSchema,
    /// The value's encoding as this branch, in the output.
    bytes: Range<usize>,
}

impl<'a> Writer<'a> {
    pub(super) fn write_union(&mut self, branches: &[Schema], value: &RawValue) -> Result<(), Mismatch> {
        let is_null = Kind::of(value) == Kind::Null;
        // The root is the event itself, which must not be published as any other record than its name says.
        let required = if self.depth == 1 && !is_null { self.named_branch(branches) } else { None };
        let is_candidate = |index: &usize| {
            matches!(branches[*index], Schema::Null) == is_null && required.is_none_or(|required| required == *index)
        };
        let with_rank = |rank| (0..branches.len()).filter(move |index| inexactness(&branches[*index], value) == rank);
        let start = self.output.len();
        let mut mismatches = Vec::new();
        for index in (0..3).flat_map(with_rank).filter(is_candidate) {
            match self.write_branch(branches, index, value) {
                Ok(()) if required.is_some() || self.is_default => return Ok(()),
                Ok(()) => return self.choose_record(branches, index, start, value),
                Err(mismatch) if mismatch.is_ambiguous => return Err(mismatch),
                Err(mismatch) => mismatches.push(mismatch),
            }
        }
        if let Some([Member { name, value, .. }]) = json::members(value).as_deref()
            && let Some(index) = wrapped_branch(branches, name)?
        {
            if let Some(required) = required.filter(|required| *required != index) {
                let candidates = [required, index].map(|index| names(&branches[index]).swap_remove(0));
                return Err(Mismatch::ambiguous(candidates));
            }
            return self
                .write_branch(branches, index, value)
                .map_err(|mismatch| mismatch.inside(format!("['{name}']")));
        }
        let only = mismatches.pop().filter(|_| mismatches.is_empty());
        Err(only.unwrap_or_else(|| Mismatch::new(format!("({}) fits no branch of its union", Kind::of(value)))))
    }

    /// Writes nothing if the value does not fit.
    fn write_branch(&mut self, branches: &[Schema], index: usize, value: &RawValue) -> Result<(), Mismatch> {
        let start = self.output.len();
        write_count(index, self.output);
        self.write(&branches[index], value).inspect_err(|_| self.output.truncate(start))
    }

    /// If the branch that was written at `start` is a record, tries the later records too, and keeps the best.
    fn choose_record(
        &mut self,
        branches: &[Schema],
        first: usize,
        start: usize,
        value: &RawValue,
    ) -> Result<(), Mismatch> {
        let Some(record) = self.record(&branches[first]) else { return Ok(()) };
        let mut fits = vec![Fit { index: first, record, bytes: start..self.output.len() }];
        for (index, branch) in branches.iter().enumerate().skip(first + 1) {
            let Some(record) = self.record(branch) else { continue };
            let before = self.output.len();
            match self.write_branch(branches, index, value) {
                Ok(()) => fits.push(Fit { index, record, bytes: before..self.output.len() }),
                Err(mismatch) if mismatch.is_ambiguous => return Err(mismatch),
                Err(_) => {}
            }
        }
        if branches.iter().filter_map(|branch| self.record(branch)).count() == 1 {
            return Ok(());
        }
        let named = self.named_branch(branches);
        let bytes = match fits.iter().find(|fit| Some(fit.index) == named) {
            Some(fit) => fit.bytes.clone(),
            None => self.closest_fit(fits, value, named.is_some())?,
        };
        self.output.truncate(bytes.end);
        self.output.drain(start..bytes.start);
        Ok(())
    }

    /// `names_another` says that the record name means a record that does not fit. That is no error, because a nested
    /// union may hold another event, such as the previous one.
    fn closest_fit(
        &mut self,
        mut fits: Vec<Fit<'_>>,
        value: &RawValue,
        names_another: bool,
    ) -> Result<Range<usize>, Mismatch> {
        let is_only_fit = fits.len() == 1;
        let fewest_fields = fits.iter().map(|fit| fit.record.fields.len()).min();
        fits.retain(|fit| Some(fit.record.fields.len()) == fewest_fields);
        let [closest] = fits.as_slice() else {
            return Err(Mismatch::ambiguous(fits.iter().map(|fit| fit.record.name.to_string())));
        };
        let is_clear = is_only_fit || json::members(value).map(|members| members.len()) == fewest_fields;
        if self.depth == 1 || names_another || !is_clear {
            self.guess = Some(closest.record.name.to_string());
        }
        Ok(closest.bytes.clone())
    }

    /// Returns the only record that the record name means.
    fn named_branch(&self, branches: &[Schema]) -> Option<usize> {
        let mut similar = Vec::new();
        for (index, branch) in branches.iter().enumerate() {
            let Some(record) = self.record(branch) else { continue };
            let full_name = record.name.fullname(None);
            if full_name == self.record_name {
                return Some(index);
            }
            if resembles(self.record_name, &full_name) {
                similar.push(index);
            }
        }
        similar.pop().filter(|_| similar.is_empty())
    }

    fn record<'s>(&self, branch: &'s Schema) -> Option<&'s RecordSchema>
    where
        'a: 's,
    {
        match branch {
            Schema::Record(record) => Some(record),
            Schema::Ref { name } => self.record(self.named.get(name)?),
            _ => None,
        }
    }
}

/// Ranks the branches that would round a number, take any word for base64, or complete a time after the others.
fn inexactness(branch: &Schema, value: &RawValue) -> u8 {
    match branch {
        Schema::Float => 2,
        Schema::Double | Schema::Bytes | Schema::Fixed(_) => 1,
        _ if matches!(base_type(branch), Some("int" | "long")) => {
            json::string(value).is_some_and(|text| lenient::with_seconds(&text).is_some()).into()
        }
        _ => 0,
    }
}

/// Returns the branch that a wrapper names. Types of different namespaces can share a short name.
fn wrapped_branch(branches: &[Schema], wrapper: &str) -> Result<Option<usize>, Mismatch> {
    let mut by_short_name = Vec::new();
    for (index, branch) in branches.iter().enumerate() {
        match names(branch).as_slice() {
            [full, ..] if full == wrapper => return Ok(Some(index)),
            [full, short] if short == wrapper => by_short_name.push((index, full.clone())),
            _ => {}
        }
    }
    match by_short_name.as_slice() {
        [] => Ok(None),
        [(index, _)] => Ok(Some(*index)),
        _ => Err(Mismatch::ambiguous(by_short_name.into_iter().map(|(_, full)| full))),
    }
}

/// Returns the names by which Avro's JSON encoding selects a branch, the full name first.
pub(super) fn names(branch: &Schema) -> Vec<String> {
    match branch.name() {
        Some(name) => vec![name.fullname(None), name.name().to_owned()],
        None => Vec::from_iter(base_type(branch).map(str::to_owned)),
    }
}

/// Returns the name of an unnamed type, or of the type on which a logical type is based. Decimals and binary UUIDs are
/// missing, because a wrapper would hold their raw bytes.
fn base_type(schema: &Schema) -> Option<&'static str> {
    Some(match schema {
        Schema::Boolean => "boolean",
        Schema::Int | Schema::Date | Schema::TimeMillis => "int",
        Schema::Long
        | Schema::TimeMicros
        | Schema::TimestampMillis
        | Schema::TimestampMicros
        | Schema::TimestampNanos
        | Schema::LocalTimestampMillis
        | Schema::LocalTimestampMicros
        | Schema::LocalTimestampNanos => "long",
        Schema::Float => "float",
        Schema::Double => "double",
        Schema::Bytes => "bytes",
        Schema::String | Schema::Uuid(UuidSchema::String) => "string",
        Schema::Array(_) => "array",
        Schema::Map(_) => "map",
        _ => return None,
    })
}
