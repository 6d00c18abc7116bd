//! A parsed JSON document: its value tree and its source text.

use std::borrow::Cow;

use bytes::Bytes;

/// A parsed JSON document.
#[derive(Debug)]
pub(super) struct Document<'a> {
    /// The source text, up to the end of the root value.
    pub(super) text: &'a [u8],
    /// The root value.
    pub(super) root: Node<'a>,
    /// Whether a schema cannot represent the member names, because two adjusted names collide or a name is not valid
    /// Unicode.
    pub(super) has_invalid_names: bool,
}

/// A JSON value.
#[derive(Debug)]
pub(super) enum Node<'a> {
    Null,
    Boolean(bool),
    /// An integer that fits in 64 bits.
    Integer(i64),
    /// An integer that does not fit in 64 bits.
    BigInteger,
    /// A number with a decimal point or an exponent.
    Float(f64),
    /// A UTF-8 string, except that an unpaired surrogate is encoded as three bytes (WTF-8).
    String(Cow<'a, [u8]>),
    Array(Vec<Node<'a>>),
    Object(Box<Object<'a>>),
}

/// A JSON object with unique member names.
#[derive(Debug)]
pub(super) struct Object<'a> {
    pub(super) members: Vec<Member<'a>>,
    /// Indexes into `members`, sorted by name. Empty for small objects.
    sorted: Vec<usize>,
}

#[derive(Debug)]
pub(super) struct Member<'a> {
    pub(super) name: Cow<'a, str>,
    pub(super) value: Node<'a>,
}

impl<'a> Document<'a> {
    /// Returns the length of the source text in bytes.
    pub(super) fn length(&self) -> usize {
        self.text.len()
    }

    /// Returns the source text without whitespace between tokens.
    pub(super) fn compact(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.text.len());
        let (mut is_in_string, mut is_escaped) = (false, false);
        for &byte in self.text {
            if is_in_string || !is_whitespace(byte) {
                out.push(byte);
            }
            is_in_string ^= byte == b'"' && !is_escaped;
            is_escaped = is_in_string && byte == b'\\' && !is_escaped;
        }
        Bytes::from(out)
    }
}

impl<'a> Object<'a> {
    /// Objects with more members than this use binary search.
    const MAX_LINEAR_SEARCH: usize = 8;

    /// Creates an object. A duplicate name keeps its first position and its last value, as in Jackson.
    pub(super) fn new(mut members: Vec<Member<'a>>) -> Self {
        let sorted = if members.len() <= Self::MAX_LINEAR_SEARCH {
            dedup_by_scanning(&mut members);
            Vec::new()
        } else {
            dedup_by_sorting(&mut members);
            sorted(&members)
        };
        Self { members, sorted }
    }

    /// Returns whether two members have the same name.
    pub(super) fn has_duplicate_names(&self) -> bool {
        let name = |index: &usize| self.members.get(*index).map(|member| &member.name);
        sorted(&self.members).windows(2).any(|pair| matches!(pair, [a, b] if name(a) == name(b)))
    }

    /// Returns the index of the member called `name`. The index `hint` is tried first.
    pub(super) fn position(&self, name: &str, hint: usize) -> Option<usize> {
        if self.members.get(hint).is_some_and(|member| member.name == name) {
            return Some(hint);
        }
        if self.sorted.is_empty() {
            return self.members.iter().position(|member| member.name == name);
        }
        let name_of = |index: &usize| self.members.get(*index).map_or("", |member| &member.name);
        let found = self.sorted.binary_search_by(|index| name_of(index).cmp(name)).ok()?;
        self.sorted.get(found).copied()
    }
}

/// Returns the members' indexes sorted by name. The sort is stable.
fn sorted(members: &[Member<'_>]) -> Vec<usize> {
    let mut sorted: Vec<usize> = (0..members.len()).collect();
    sorted.sort_by_key(|&index| members.get(index).map(|member| member.name.as_ref()));
    sorted
}

fn dedup_by_scanning(members: &mut Vec<Member<'_>>) {
    let mut index = 0;
    while let Some(member) = members.get(index) {
        match members.iter().take(index).position(|earlier| earlier.name == member.name) {
            Some(first) => {
                let last = members.remove(index);
                if let Some(first) = members.get_mut(first) {
                    first.value = last.value;
                }
            }
            None => index += 1,
        }
    }
}

fn dedup_by_sorting(members: &mut Vec<Member<'_>>) {
    let order = sorted(members);
    let mut is_first = vec![true; members.len()];
    let mut first = None;
    for index in order {
        let is_same =
            |first: &usize| matches!((members.get(*first), members.get(index)), (Some(a), Some(b)) if a.name == b.name);
        let Some(same) = first.filter(is_same) else {
            first = Some(index);
            continue;
        };
        swap_values(members, same, index);
        if let Some(is_first) = is_first.get_mut(index) {
            *is_first = false;
        }
    }
    let mut kept = is_first.into_iter();
    members.retain(|_| kept.next().unwrap_or(true));
}

fn swap_values(members: &mut [Member<'_>], first: usize, last: usize) {
    if let Ok([first, last]) = members.get_disjoint_mut([first, last]) {
        std::mem::swap(&mut first.value, &mut last.value);
    }
}

/// Returns whether `byte` is JSON whitespace.
pub(super) const fn is_whitespace(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}
