//! Limits the work on the shapes of a schema. Alternatives multiply, so a small schema can have very many.

use std::cell::Cell;

/// The steps that one comparison may take. A step handles one subschema or one field.
const MAX_STEPS: usize = 2_000_000;

/// The steps that were taken.
#[derive(Debug, Default)]
pub(super) struct Budget(Cell<usize>);

impl Budget {
    /// Counts some steps, and returns whether they may be taken. If not, every later result is incomplete.
    pub(super) fn allows(&self, steps: usize) -> bool {
        self.0.set(self.0.get().saturating_add(steps));
        !self.is_exhausted()
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.0.get() > MAX_STEPS
    }
}
