//! Applies the rules to one record.
//!
//! Only the objects and arrays on a rule's path are rebuilt. Every other value is copied as text.

use std::borrow::Cow;

use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::Value;
use serde_json::value::RawValue;
use walpost_core::codes;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::problem::Problem;
use walpost_core::record::{Header, Headers};

use super::cipher::{Cipher, KEY_ID_HEADER, SALT_HEADER};
use super::path::{Selector, Step};
use super::{Action, MASK, Path, Redactor};
use crate::Key;
use crate::json::{self, Kind, Member};
use crate::spellings::Spellings;

/// The replacements of a record may have this many bytes, plus twice the size of its payload.
const MAX_REPLACEMENT_BYTES: usize = 8 << 20;

/// How often a document may be serialized into a string of another.
const MAX_EMBEDDINGS: usize = 3;

/// The redaction of one record.
pub(crate) struct Redaction<'a> {
    redactor: &'a Redactor,
    /// Set once a value has been encrypted.
    cipher: Option<(Cipher, &'a Key)>,
    spellings: &'a Spellings,
    /// The number of bytes that further replacements may have.
    room: usize,
    match_count: usize,
    /// Whether each rule has matched.
    matched: Vec<bool>,
    /// The number of strings around the current document.
    embeddings: usize,
    /// An encryption that applies to the outermost of those strings, because a consumer decrypts only whole strings.
    deferred: Option<&'a Action>,
}

/// A rule whose path matches the way to the current value: its index, and the index of its next step.
type Cursor = (usize, usize);

/// What the rules say about a member or an element.
struct Found<'a> {
    action: Option<&'a Action>,
    /// The cursors that lead into the value.
    inner: Vec<Cursor>,
}

/// The position of a value in its parent.
#[derive(Clone, Copy)]
enum Place<'a> {
    Name(&'a str),
    Index(usize),
}

impl<'a> Redaction<'a> {
    pub(super) fn new(redactor: &'a Redactor, spellings: &'a Spellings) -> Self {
        Self {
            redactor,
            cipher: None,
            spellings,
            room: MAX_REPLACEMENT_BYTES,
            match_count: 0,
            matched: vec![false; redactor.paths.len() + redactor.headers.len()],
            embeddings: 0,
            deferred: None,
        }
    }

    /// Returns the redacted payload, or `None` if no rule has a path.
    pub(crate) fn payload(&mut self, payload: &[u8]) -> Result<Option<String>, RowError> {
        let cursors: Vec<Cursor> = (0..self.redactor.paths.len()).map(|rule| (rule, 0)).collect();
        if cursors.is_empty() {
            return Ok(None);
        }
        let root = json::raw(payload)?;
        self.room += 2 * payload.len();
        // Such a payload is often JSON that was serialized twice.
        if Kind::of(root) == Kind::String {
            return Err(failed("the payload is a JSON string, not an object or an array"));
        }
        let mut output = String::with_capacity(payload.len() + 128);
        self.copy(root, &cursors, &mut output)?;
        Ok(Some(output))
    }

    /// Redacts the headers, and adds those that a consumer needs for decryption. Call it after
    /// [`payload`](Self::payload). Returns whether each rule has matched.
    pub(crate) fn finish(mut self, headers: &mut Headers) -> Result<Vec<bool>, RowError> {
        let redactor = self.redactor;
        headers.retain(|header| {
            let rule = redactor.header_rule(&header.name);
            if let Some((rule, _)) = rule {
                redactor.matches.count(rule);
                self.matched[rule] = true;
            }
            !matches!(&*header.name, SALT_HEADER | KEY_ID_HEADER) && !matches!(rule, Some((_, Action::Drop)))
        });
        for Header { name, value } in headers.iter_mut() {
            if let (Some((_, action)), Some(value)) = (redactor.header_rule(name), value) {
                let mut replacement = String::new();
                self.replace(action, value, &mut replacement)?;
                *value = replacement.into();
            }
        }
        if let Some((cipher, key)) = &self.cipher {
            for (name, value) in [(KEY_ID_HEADER, key.id()), (SALT_HEADER, cipher.salt())] {
                headers.push(Header { name: name.into(), value: Some(Bytes::copy_from_slice(value.as_bytes())) });
            }
        }
        Ok(self.matched)
    }

    /// Copies a value, and redacts the parts of it that the cursors lead to.
    fn copy(&mut self, value: &RawValue, cursors: &[Cursor], output: &mut String) -> Result<(), RowError> {
        let kind = Kind::of(value);
        if cursors.is_empty() {
            output.push_str(value.get());
            return Ok(());
        }
        let unreadable = || failed("the name of a member is not valid Unicode");
        if kind == Kind::Object {
            return self.copy_object(&json::members(value).ok_or_else(unreadable)?, cursors, output);
        }
        self.check_shapes(cursors, kind)?;
        match kind {
            Kind::Array => {
                output.push('[');
                for (index, element) in json::elements(value).ok_or_else(unreadable)?.into_iter().enumerate() {
                    let found = self.advance(cursors, Place::Index(index));
                    self.copy_part("", element, &found, output)?;
                }
                close(output, ']');
            }
            Kind::String => self.copy_string(value, cursors, output)?,
            _ => output.push_str(value.get()),
        }
        Ok(())
    }

    /// Copies an object, which may only wrap the value of a union. A rule may name that wrapper or leave it out, and so
    /// may the payload.
    fn copy_object(&mut self, members: &[Member<'_>], cursors: &[Cursor], output: &mut String) -> Result<(), RowError> {
        output.push('{');
        if let [only] = members
            && self.spellings.is_branch(&only.name)
            && matches!(Kind::of(only.value), Kind::Object | Kind::Array)
        {
            let mut found = self.advance(cursors, Place::Name(&only.name));
            let passes_wrapper = |cursor: &&Cursor| only.name == "map" || !self.names_branch(**cursor);
            found.inner.extend(cursors.iter().filter(passes_wrapper));
            sort(&mut found.inner);
            self.copy_part(only.quoted_name, only.value, &found, output)?;
        } else {
            self.check_shapes(cursors, Kind::Object)?;
            let all = self.skip_wrappers(cursors, members)?;
            for member in members {
                let found = self.advance(&all, Place::Name(&member.name));
                self.copy_part(member.quoted_name, member.value, &found, output)?;
            }
        }
        close(output, '}');
        Ok(())
    }

    /// Adds a cursor past each step that names a wrapper, for an object that has none.
    fn skip_wrappers<'c>(&self, cursors: &'c [Cursor], members: &[Member<'_>]) -> Result<Cow<'c, [Cursor]>, RowError> {
        let mut all = Cow::Borrowed(cursors);
        for &(rule, at) in
            cursors.iter().filter(|cursor| self.names_branch(**cursor) || self.may_name_branch(**cursor, members))
        {
            let (path, _) = &self.redactor.paths[rule];
            if at + 1 < path.steps.len() {
                all.to_mut().push((rule, at + 1));
                sort(all.to_mut());
            } else if !matches!(members, [only] if self.spellings.is_branch(&only.name)) {
                return Err(failed(&format!(
                    "the path {path} ends at a branch of an Avro union instead of a field, and the payload does not \
                     name its branch"
                )));
            }
        }
        Ok(all)
    }

    /// Returns whether a rule's next step names the wrapper of a union's branch.
    fn names_branch(&self, (rule, at): Cursor) -> bool {
        let (Path { steps, .. }, _) = &self.redactor.paths[rule];
        let Selector::Name(name) = &steps[at].selector else { return false };
        self.spellings.is_branch(name) && !self.spellings.is_field(name)
    }

    /// Returns whether a rule's next step, whose name is both a field and a branch, can only be the branch here.
    fn may_name_branch(&self, (rule, at): Cursor, members: &[Member<'_>]) -> bool {
        let (Path { steps, .. }, _) = &self.redactor.paths[rule];
        let Step { selector: Selector::Name(name), is_recursive: false, .. } = &steps[at] else { return false };
        let is_inner_step = at > 0 && at + 1 < steps.len();
        is_inner_step && self.spellings.is_branch(name) && members.iter().all(|member| member.name != *name)
    }

    /// Copies a string. If it holds a JSON document, the steps after `..` search that too.
    fn copy_string(&mut self, value: &RawValue, cursors: &[Cursor], output: &mut String) -> Result<(), RowError> {
        let Some(document) = json::string(value).filter(|text| is_document(text)) else {
            output.push_str(value.get());
            return Ok(());
        };
        if self.embeddings == MAX_EMBEDDINGS {
            return Err(failed(&format!("a string holds JSON that is serialized more than {MAX_EMBEDDINGS} times")));
        }
        let matches_before = self.match_count;
        let mut redacted = String::new();
        self.embeddings += 1;
        self.copy(json::raw(document.as_bytes())?, cursors, &mut redacted)?;
        self.embeddings -= 1;
        if self.match_count == matches_before {
            output.push_str(value.get());
            return Ok(());
        }
        let quoted = Value::String(redacted).to_string();
        match self.deferred.take_if(|_| self.embeddings == 0) {
            Some(encryption) => self.replace_with_string(encryption, &quoted, output)?,
            None => output.push_str(&quoted),
        }
        Ok(())
    }

    /// Copies a member or an element, and a comma after it.
    fn copy_part(
        &mut self,
        quoted_name: &str,
        value: &RawValue,
        found: &Found<'a>,
        output: &mut String,
    ) -> Result<(), RowError> {
        if matches!(found.action, Some(Action::Drop)) {
            return Ok(());
        }
        if !quoted_name.is_empty() {
            output.extend([quoted_name, ":"]);
        }
        match found.action.filter(|_| Kind::of(value) != Kind::Null) {
            None => self.copy(value, &found.inner, output)?,
            Some(action @ Action::Encrypt(_)) if self.embeddings > 0 => {
                self.deferred = Some(action);
                self.copy(value, &found.inner, output)?;
            }
            Some(action @ Action::Encrypt(_)) => {
                // A consumer can decrypt the value, so the rules for its parts apply first.
                let mut text = String::new();
                self.copy(value, &found.inner, &mut text)?;
                self.replace_with_string(action, &text, output)?;
            }
            Some(action) => {
                let text = json::string(value).unwrap_or(value.get().into());
                self.replace_with_string(action, &text, output)?;
            }
        }
        output.push(',');
        Ok(())
    }

    /// Applies the next step of each rule to the value at `place`.
    fn advance(&mut self, cursors: &[Cursor], place: Place<'_>) -> Found<'a> {
        let mut found = Found { action: None, inner: Vec::new() };
        for &(rule, at) in cursors {
            let (Path { steps, .. }, action) = &self.redactor.paths[rule];
            let is_selected = match (&steps[at].selector, place) {
                (Selector::Name(wanted), Place::Name(name)) => self.spellings.is_same(wanted, name),
                (Selector::Index(wanted), Place::Index(index)) => *wanted == index,
                (selector, _) => *selector == Selector::All,
            };
            if steps[at].is_recursive {
                found.inner.push((rule, at));
            }
            if is_selected && at + 1 < steps.len() {
                found.inner.push((rule, at + 1));
            } else if is_selected {
                found.action.get_or_insert(action);
                self.match_count += 1;
                self.redactor.matches.count(rule);
                self.matched[rule] = true;
            }
        }
        sort(&mut found.inner);
        found
    }

    fn check_shapes(&self, cursors: &[Cursor], kind: Kind) -> Result<(), RowError> {
        cursors.iter().try_for_each(|cursor| self.check_shape(*cursor, kind))
    }

    /// Fails if a path expects another type of value, because the data to redact may be inside it.
    fn check_shape(&self, (rule, at): Cursor, kind: Kind) -> Result<(), RowError> {
        let (path, _) = &self.redactor.paths[rule];
        let expected = match &path.steps[at] {
            _ if kind == Kind::Null => return Ok(()),
            Step { is_recursive: true, .. } => return Ok(()),
            Step { selector: Selector::All, .. } if kind == Kind::Object => Kind::Object,
            Step { selector: Selector::Name(_), .. } => Kind::Object,
            _ => Kind::Array,
        };
        if kind == expected {
            return Ok(());
        }
        Err(failed(&format!("the path {path} expects {expected} at {}, but finds {kind}", path.start(at))))
    }

    fn replace_with_string(&mut self, action: &'a Action, value: &str, output: &mut String) -> Result<(), RowError> {
        let start = output.len();
        output.push('"');
        self.replace(action, value.as_bytes(), output)?;
        output.push('"');
        self.room = self.room.checked_sub(output.len() - start).ok_or_else(|| {
            let what = "the rules match so many values that their replacements are too large";
            let hint = "let a rule match the whole array or object instead";
            RowError::new(Problem::new(codes::PAYLOAD_TOO_LARGE, what).hint(hint))
        })?;
        Ok(())
    }

    /// Appends the text that replaces a value. It needs no escaping in JSON.
    fn replace(&mut self, action: &'a Action, value: &[u8], output: &mut String) -> Result<(), RowError> {
        match action {
            Action::Drop | Action::Mask => output.push_str(MASK),
            Action::Hash(key) => {
                let digits = key.derive(value).into_iter().flat_map(|byte| [byte >> 4, byte & 15]);
                output.extend(digits.filter_map(|digit| char::from_digit(digit.into(), 16)));
            }
            Action::Encrypt(key) => {
                let (cipher, _) = self.cipher.get_or_insert_with(|| (Cipher::new(key), key));
                cipher.encrypt(value, output).ok_or_else(|| failed("a value is too large to encrypt"))?;
            }
        }
        Ok(())
    }
}

/// In sorted order, the first rule that matches has the lowest rank.
fn sort(cursors: &mut Vec<Cursor>) {
    cursors.sort_unstable();
    cursors.dedup();
}

fn is_document(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[', '"']) && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Ends an object or an array, in place of the comma after its last part.
fn close(output: &mut String, bracket: char) {
    if output.ends_with(',') {
        output.pop();
    }
    output.push(bracket);
}

fn failed(cause: &str) -> RowError {
    let problem = Problem::new(codes::REDACTION_FAILED, "cannot redact the payload").cause(cause);
    RowError::new(problem.hint("correct the row or the rule"))
}
