//! Validates the filters of an `[[outbox]]`.

use walpost_core::router::filter::Filter;

use super::Conversion;
use crate::config::field::Field;
use crate::config::problems::{conflict, out_of_range};
use crate::config::raw;
use crate::config::raw::poll::Mode;
use crate::config::value::Names;

type List = Field<Option<Names>>;

/// Each row is compared with every value.
const MAX_VALUES: usize = 1000;

impl Conversion<'_> {
    pub(super) fn filters(
        &mut self,
        file: &raw::File,
        section: &raw::Outbox,
        route_column: &str,
        type_column: &str,
    ) -> Vec<Filter> {
        let routes = self.filter(file, route_column, &section.include_routes, &section.exclude_routes);
        let types = self.filter(file, type_column, &section.include_types, &section.exclude_types);
        routes.into_iter().chain(types).collect()
    }

    fn filter(&mut self, file: &raw::File, name: &str, include: &List, exclude: &List) -> Option<Filter> {
        let includes = include.value.is_some();
        if includes && exclude.value.is_some() {
            self.error(exclude, conflict(format!("{} is set too", include.key)).hint("remove one of the two"));
        }
        let key = if includes { include } else { exclude };
        let mut values = key.value.as_ref()?.0.clone();
        if file.source.mode.value == Mode::Poll {
            let reason = conflict("a polled row has one status, so it cannot wait for a second relay")
                .hint("remove this key, or use WAL mode");
            self.error(key, reason);
        }
        if values.is_empty() || values.len() > MAX_VALUES {
            self.error(key, out_of_range(format!("list 1 to {MAX_VALUES} values, or remove the key")));
        }
        if values.iter().any(|value| value.is_empty() || value.contains('\0')) {
            self.error(key, "a value is empty or has a zero byte; remove it");
        }
        if let Some(value) = values.iter().find(|value| value.contains(['*', ',', '|'])) {
            self.warn(key, format!("{value:?} matches only that exact text; to match several values, list each"));
        }
        // Reordering a list must not look like a new filter to pruning.
        values.sort_unstable();
        values.dedup();
        Some(Filter { name: name.to_owned(), values, includes })
    }
}
