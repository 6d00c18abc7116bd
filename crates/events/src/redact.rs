//! Removes, masks, hashes or encrypts parts of a payload, and headers.
//!
//! Only the objects and arrays on a rule's path are rebuilt. Every other value is copied as text.

pub(crate) mod cipher;
mod path;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use cipher::{Cipher, KEY_ID_HEADER, SALT_HEADER};
pub use path::Path;
use path::{Selector, Step};
use serde_json::value::RawValue;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::record::{Header, Headers};

use crate::Key;
use crate::json::{self, Kind};

/// The replacement of a masked value.
pub const MASK: &str = "***";

/// What happens to a value. If several rules match it, the first of these applies.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// Remove it.
    Drop,
    /// Replace it with [`MASK`].
    Mask,
    /// Replace it with its HMAC.
    Hash(Key),
    /// Encrypt it. All rules of an outbox must have the same key, because a record names only one.
    Encrypt(Key),
}

impl Action {
    fn rank(&self) -> u8 {
        match self {
            Self::Drop => 0,
            Self::Mask => 1,
            Self::Hash(_) => 2,
            Self::Encrypt(_) => 3,
        }
    }
}

/// The redaction rules of one outbox.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Redactor {
    /// Both lists are sorted by rank.
    paths: Vec<(Path, Action)>,
    headers: Vec<(String, Action)>,
}

impl Redactor {
    /// Creates a redactor from the rules for payload paths and for header names.
    #[must_use]
    pub fn new(mut paths: Vec<(Path, Action)>, mut headers: Vec<(String, Action)>) -> Self {
        paths.sort_by_key(|(_, action)| action.rank());
        headers.sort_by_key(|(_, action)| action.rank());
        Self { paths, headers }
    }

    /// Returns whether a rule applies to this header.
    #[must_use]
    pub fn redacts_header(&self, name: &str) -> bool {
        self.header_action(name).is_some()
    }

    /// Returns a payload for display, in which every value that a rule matches is masked.
    ///
    /// # Errors
    /// The payload cannot be redacted.
    pub fn masked(&self, payload: &[u8]) -> Result<Vec<u8>, RowError> {
        let paths = self.paths.iter().map(|(path, _)| (path.clone(), Action::Mask)).collect();
        let masked = Self::new(paths, Vec::new()).start().payload(payload)?;
        Ok(masked.map_or_else(|| payload.to_vec(), String::into_bytes))
    }

    /// Unstable. Returns a rule's path that overlaps the value at `steps` in the payload.
    #[doc(hidden)]
    #[must_use]
    pub fn overlapping_path(&self, steps: &[String], is_container: bool) -> Option<&Path> {
        self.paths.iter().map(|(path, _)| path).find(|path| path.overlaps(steps, is_container))
    }

    /// Unstable. Returns the name of a header that a rule applies to, if there is one.
    #[doc(hidden)]
    #[must_use]
    pub fn first_header(&self) -> Option<&str> {
        self.headers.first().map(|(name, _)| name.as_str())
    }

    /// Unstable. Describes each rule that matches nothing in these payloads and header names.
    #[doc(hidden)]
    #[must_use]
    pub fn unmatched_rules(&self, payloads: &[Vec<u8>], headers: &[&str]) -> Vec<String> {
        let documents: Vec<&RawValue> = payloads.iter().filter_map(|payload| json::raw(payload).ok()).collect();
        let mut unmatched = Vec::new();
        for (path, _) in &self.paths {
            if !documents.iter().any(|document| path.finds(document, 0)) {
                unmatched.push(format!("the path {path}"));
            }
        }
        for (name, _) in &self.headers {
            if !headers.iter().any(|header| header.eq_ignore_ascii_case(name)) {
                unmatched.push(format!("the header {name:?}"));
            }
        }
        unmatched
    }

    /// Starts the redaction of one record.
    pub(crate) fn start(&self) -> Redaction<'_> {
        Redaction { redactor: self, cipher: None }
    }

    fn header_action(&self, name: &str) -> Option<&Action> {
        self.headers.iter().find(|(wanted, _)| wanted.eq_ignore_ascii_case(name)).map(|(_, action)| action)
    }
}

/// The redaction of one record.
pub(crate) struct Redaction<'a> {
    redactor: &'a Redactor,
    /// Set once a value has been encrypted.
    cipher: Option<(Cipher, &'a Key)>,
}

/// A rule whose path matches the way to the current value: its index, and the index of its next step.
type Cursor = (usize, usize);

/// The position of a value in its parent.
#[derive(Clone, Copy)]
enum Place<'a> {
    Name(&'a str),
    Index(usize),
}

impl<'a> Redaction<'a> {
    /// Returns the redacted payload, or `None` if no rule has a path.
    pub(crate) fn payload(&mut self, payload: &[u8]) -> Result<Option<String>, RowError> {
        let cursors: Vec<Cursor> = (0..self.redactor.paths.len()).map(|rule| (rule, 0)).collect();
        if cursors.is_empty() {
            return Ok(None);
        }
        let root = json::raw(payload)?;
        // Such a payload is often JSON that was serialized twice, in which even `..` would find nothing.
        if Kind::of(root) == Kind::String {
            return Err(failed("the payload is a JSON string, not an object or an array"));
        }
        let mut output = String::with_capacity(payload.len() + 128);
        self.copy(root, &cursors, &mut output)?;
        Ok(Some(output))
    }

    /// Redacts the headers, and adds those that a consumer needs for decryption. Call it after
    /// [`payload`](Self::payload).
    pub(crate) fn finish(mut self, headers: &mut Headers) -> Result<(), RowError> {
        let redactor = self.redactor;
        headers.retain(|header| {
            !matches!(&*header.name, SALT_HEADER | KEY_ID_HEADER)
                && !matches!(redactor.header_action(&header.name), Some(Action::Drop))
        });
        for Header { name, value } in headers.iter_mut() {
            if let (Some(action), Some(value)) = (redactor.header_action(name), value) {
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
        Ok(())
    }

    /// Copies a value, and redacts the parts of it that the cursors lead to.
    fn copy(&mut self, value: &RawValue, cursors: &[Cursor], output: &mut String) -> Result<(), RowError> {
        let kind = Kind::of(value);
        cursors.iter().try_for_each(|cursor| self.check_shape(*cursor, kind))?;
        let unreadable = || failed("the name of a member is not valid Unicode");
        match kind {
            Kind::Object if !cursors.is_empty() => {
                output.push('{');
                for member in json::members(value).ok_or_else(unreadable)? {
                    self.copy_part((Place::Name(&member.name), member.quoted_name), member.value, cursors, output)?;
                }
                close(output, '}');
            }
            Kind::Array if !cursors.is_empty() => {
                output.push('[');
                for (index, element) in json::elements(value).ok_or_else(unreadable)?.into_iter().enumerate() {
                    self.copy_part((Place::Index(index), ""), element, cursors, output)?;
                }
                close(output, ']');
            }
            _ => output.push_str(value.get()),
        }
        Ok(())
    }

    /// Copies a member or an element, and a comma after it.
    fn copy_part(
        &mut self,
        (place, quoted_name): (Place<'_>, &str),
        value: &RawValue,
        cursors: &[Cursor],
        output: &mut String,
    ) -> Result<(), RowError> {
        let (action, inner) = self.advance(cursors, place);
        if matches!(action, Some(Action::Drop)) {
            return Ok(());
        }
        if !quoted_name.is_empty() {
            output.extend([quoted_name, ":"]);
        }
        match action.filter(|_| Kind::of(value) != Kind::Null) {
            None => self.copy(value, &inner, output)?,
            Some(action) => {
                let mut text = String::new();
                // A consumer can decrypt the value, so the rules for its parts apply first.
                let original = match action {
                    Action::Encrypt(_) => self.copy(value, &inner, &mut text).map(|()| text.into())?,
                    _ => json::string(value).unwrap_or(value.get().into()),
                };
                output.push('"');
                self.replace(action, original.as_bytes(), output)?;
                output.push('"');
            }
        }
        output.push(',');
        Ok(())
    }

    /// Returns the action for the value at `place`, and the cursors that lead into that value.
    fn advance(&self, cursors: &[Cursor], place: Place<'_>) -> (Option<&'a Action>, Vec<Cursor>) {
        let (mut matched, mut inner) = (None, Vec::new());
        for &(rule, at) in cursors {
            let (Path { steps, .. }, action) = &self.redactor.paths[rule];
            let is_selected = match (&steps[at].selector, place) {
                (Selector::Name(wanted), Place::Name(name)) => wanted == name,
                (Selector::Index(wanted), Place::Index(index)) => *wanted == index,
                (selector, _) => *selector == Selector::All,
            };
            if steps[at].is_recursive {
                inner.push((rule, at));
            }
            if is_selected && at + 1 < steps.len() {
                inner.push((rule, at + 1));
            } else if is_selected {
                matched = matched.or(Some(action));
            }
        }
        // In sorted order, the first match has the lowest rank.
        inner.sort_unstable();
        inner.dedup();
        (matched, inner)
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

/// Ends an object or an array, in place of the comma after its last part.
fn close(output: &mut String, bracket: char) {
    if output.ends_with(',') {
        output.pop();
    }
    output.push(bracket);
}

fn failed(problem: &str) -> RowError {
    RowError::new(format!("[redaction_failed] cannot redact the payload: {problem}; correct the row or the rule"))
}
