//! The offline checks of `walpost contract check`: samples, and changes between schemas.

use jsonschema::{Registry, Uri};
use serde_json::Value;

use walpost_core::codes;
use walpost_core::problem::Problem;

use super::compatibility::{Change, breaking_changes};
use super::{Contracts, FileProblem, Files, SAMPLES, Schema, invalid_schema, name_of_schema, typos};
use crate::json_schema::Node;

/// The keyword with which a schema declares that it breaks the previous version on purpose.
const INTENDED: &str = "x-breaking";

impl Contracts {
    /// Looks for typos, validates the samples among `files`, and compares each version with the one before it.
    #[must_use]
    pub fn check(&self, files: &Files) -> Vec<FileProblem> {
        let mut problems = Vec::new();
        for (file, document) in self.documents.iter() {
            let mut typos = Vec::new();
            typos::find(document, &mut typos);
            problems.extend(typos.into_iter().map(|typo| FileProblem::new(file, typo)));
        }
        for file in self.unreferenced_files() {
            let unused = Problem::new(codes::CONTRACT_UNUSED, "no event uses this file")
                .hint("name a schema after its event type and version, as in OrderCreated.v1.json");
            problems.push(FileProblem::new(file, unused));
        }
        for (file, payload) in files.iter().filter(|(file, _)| file.starts_with(SAMPLES)) {
            let result = match self.schema_of_sample(&file[SAMPLES.len()..]) {
                Some(schema) => self.validate(schema, payload, false).map_err(Problem::from),
                None => Err(Problem::new(codes::CONTRACT_MISSING, "the sample matches no schema").hint(
                    "name it after one, as in samples/OrderCreated.v1.json or samples/OrderCreated.v1.large.json",
                )),
            };
            if let Err(problem) = result {
                problems.push(FileProblem::new(file, problem));
            }
        }
        for versions in self.schemas.values() {
            for (old, new) in versions.values().zip(versions.values().skip(1)) {
                if new.compiled.document().get(INTENDED) != Some(&true.into()) {
                    problems.extend(compare(old, new, &old.file, &format!("add {INTENDED:?}: true")));
                }
            }
        }
        problems
    }

    /// Compares each schema of an earlier copy of the directory with its current form.
    #[must_use]
    pub fn check_against(&self, released: &Self) -> Vec<FileProblem> {
        let mut problems = Vec::new();
        for (event_type, versions) in &released.schemas {
            for (version, old) in versions {
                match self.schema(event_type, *version) {
                    Some(new) => problems.extend(compare(old, new, "the released copy", "add a new version")),
                    None => {
                        let what = "the schema was deleted, but events may still have this version";
                        let problem = Problem::new(codes::CONTRACT_REMOVED, what).hint("restore it");
                        problems.push(FileProblem::new(&old.file, problem));
                    }
                }
            }
        }
        problems
    }

    /// Returns the files beside the schemas that have no version in their name, and that no other file mentions.
    fn unreferenced_files(&self) -> Vec<&str> {
        let texts: Vec<(&String, String)> =
            self.documents.iter().map(|(file, json)| (file, json.to_string())).collect();
        let is_used = |(file, document): &(&String, &Value)| {
            let id = document.get("$id").and_then(Value::as_str).unwrap_or(file);
            let is_mentioned =
                || texts.iter().any(|(other, text)| other != file && (text.contains(*file) || text.contains(id)));
            file.contains('/') || name_of_schema(file).is_some() || is_mentioned()
        };
        self.documents.iter().filter(|entry| !is_used(entry)).map(|(file, _)| file.as_str()).collect()
    }

    /// Returns the schema whose name, without `.json`, starts the sample's name.
    fn schema_of_sample(&self, name: &str) -> Option<&Schema> {
        name.rmatch_indices('.').find_map(|(end, _)| {
            let file = format!("{}.json", &name[..end]);
            name_of_schema(&file).and_then(|(event_type, version)| self.schema(event_type, version))
        })
    }
}

/// `baseline` names the old schema, and `remedy` says how to make such a change on purpose.
fn compare(old: &Schema, new: &Schema, baseline: &str, remedy: &str) -> Vec<FileProblem> {
    if old.compiled.is_same_as(&new.compiled) {
        return Vec::new();
    }
    let problems = match (old.compiled.index(), new.compiled.index()) {
        (Ok(old_index), Ok(new_index)) => match breaking_changes(root(old, &old_index), root(new, &new_index)) {
            Some(changes) => {
                let describe = |change: Change| {
                    Problem::new(change.code, format!("{}, compared with {baseline}", change.what))
                        .hint(format!("undo that, or {remedy}"))
                };
                changes.into_iter().map(describe).collect()
            }
            None => {
                let what = format!("the schema combines too many alternatives to be compared with {baseline}");
                let hint = format!("simplify it, or review the change yourself and {remedy}");
                vec![Problem::new(codes::CONTRACT_TOO_COMPLEX, what).hint(hint)]
            }
        },
        (Err(error), _) | (_, Err(error)) => vec![invalid_schema(error)],
    };
    problems.into_iter().map(|problem| FileProblem::new(&new.file, problem)).collect()
}

pub(super) fn root<'a>(schema: &'a Schema, (registry, base): &'a (Registry<'a>, Uri<String>)) -> Node<'a> {
    Node::root(schema.compiled.document(), registry, base)
}
