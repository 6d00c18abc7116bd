//! Validates the filters of an `[[outbox]]`.

use walpost_core::router::Mapping;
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
    /// Stored coverage has the filters in this order, so it must not depend on the order of the file.
    pub(super) fn filters(&mut self, file: &raw::File, section: &raw::Outbox, mapping: &Mapping) -> Vec<Filter> {
        let routes = self.short_filter(file, &mapping.route_column, &section.include_routes, &section.exclude_routes);
        let types = self.short_filter(file, &mapping.type_column, &section.include_types, &section.exclude_types);
        let mut named = Vec::new();
        for (conditions, includes) in [(&section.include, true), (&section.exclude, false)] {
            for (name, key) in &conditions.value.0 {
                self.check_filtered_name(key, name, mapping);
                let values = self.filter_values(file, key, key.value.clone());
                named.push(Filter { name: name.clone(), values, includes, checks_type: true });
            }
        }
        named.sort_by(|one, other| one.name.cmp(&other.name));
        routes.into_iter().chain(types).chain(named).collect()
    }

    fn short_filter(&mut self, file: &raw::File, name: &str, include: &List, exclude: &List) -> Option<Filter> {
        let includes = include.value.is_some();
        if includes && exclude.value.is_some() {
            self.error(exclude, conflict(format!("{} is set too", include.key)).hint("remove one of the two"));
        }
        let key = if includes { include } else { exclude };
        let values = self.filter_values(file, key, key.value.as_ref()?.0.clone());
        Some(Filter { name: name.to_owned(), values, includes, checks_type: false })
    }

    fn check_filtered_name<T>(&mut self, key: &Field<T>, name: &str, mapping: &Mapping) {
        let documents = [Some(&mapping.payload_column), mapping.headers_column.as_ref(), mapping.trace_column.as_ref()];
        if name.is_empty() || name.contains('\0') {
            self.error(key, "the name is empty or has a zero byte; write that of a column");
        } else if documents.into_iter().flatten().any(|document| document == name) {
            let reason = conflict(format!("{name:?} holds event data, and the database stores a filter's values"))
                .hint("name one value of it in json_fields, and use that");
            self.error(key, reason);
        } else if mapping.is_keyless && name == mapping.key_column {
            self.error(key, conflict("the key has no value, because has_key is false").hint("remove one of the two"));
        }
    }

    fn filter_values<T>(&mut self, file: &raw::File, key: &Field<T>, mut values: Vec<String>) -> Vec<String> {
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
        values
    }
}
