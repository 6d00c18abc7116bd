//! Validates `[sink.TYPE]`.

use std::path::Path;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_sink::{ValueType, Values};

use super::Conversion;
use crate::config::problems::{conflict, missing_key, out_of_range};
use crate::config::raw::destination::Options;
use crate::config::reader::join;
use crate::config::settings::destination::{Destination, build, is_blank};
use crate::config::settings::{files, rotation};
use crate::config::{overrides, raw};

impl Conversion<'_> {
    /// Rejects the sections of other sinks, and returns that of the selected one, if it has a valid one.
    pub(super) fn destination(&mut self, file: &raw::File) -> Option<Destination> {
        let sink = file.sink.r#type.value?;
        let mut destination = None;
        for options in &file.destinations {
            if sink.kind() == Some(options.kind) {
                destination = self.selected_destination(options);
            } else if options.place.is_some() {
                let reason = conflict(format!("this section does not apply to the {:?} sink", sink.word()))
                    .hint(format!("remove it, or set type = {:?}", options.kind.name));
                self.findings.error(&options.key, options.place, reason);
            }
        }
        destination
    }

    fn selected_destination(&mut self, options: &Options) -> Option<Destination> {
        let Options { kind, key: section, .. } = options;
        let mut values = Values::default();
        let mut templates = Values::default();
        for (value_type, property) in &options.values {
            if let Some(reason) = self.value_error(*value_type, &property.value) {
                self.findings.error(join(section, &property.name), property.place, reason);
            }
            if !overrides::is_variable(property.place) && rotation::has_rereadable_files(&property.unexpanded) {
                templates.0.insert(property.name.clone(), property.unexpanded.clone());
            }
            values.0.insert(property.name.clone(), property.value.clone());
        }
        let nested = options.values.iter().filter(|(value_type, _)| *value_type == ValueType::Section);
        values.set_order(&Vec::from_iter(nested.map(|(_, property)| property.name.as_str())));
        if self.omitted.has_sink_login() {
            // The remaining keys may not suffice to find the address.
            let address = build(kind, &values).map(|built| built.address()).unwrap_or_default();
            return Some(Destination { kind, address, values, templates });
        }
        for missing in kind.keys().filter(|key| key.is_required && values.text(key.name).is_none()) {
            let key = join(section, missing.name);
            if kind.build.is_some() && !self.findings.has_error_for(&key) {
                let example = format!("{} = {}", missing.name, missing.samples[0]);
                let reason = missing_key("this key is required").hint(format!("add {example} under [{section}]"));
                self.findings.error(key, options.place, reason);
            }
        }
        if self.findings.has_error_under(section) {
            return None;
        }
        match build(kind, &values) {
            Ok(built) => Some(Destination { kind, address: built.address(), values, templates }),
            Err(error) => {
                match options.values.iter().find(|(_, property)| property.name == error.option) {
                    Some((_, found)) => self.findings.error(join(section, &found.name), found.place, error.reason),
                    None => self.findings.error(section, options.place, error.reason),
                }
                None
            }
        }
    }

    fn value_error(&self, value_type: ValueType, value: &str) -> Option<Problem> {
        match value_type {
            ValueType::Number { default, max } | ValueType::Millis { default, max } => {
                range_error(value, default.min(1), max)
            }
            ValueType::OptionalNumber { max } => range_error(value, 0, max),
            ValueType::File => {
                let path = Path::new(value);
                self.env.can_read(path).err().map(|cause| files::unreadable(path, &cause))
            }
            ValueType::Url | ValueType::Urls | ValueType::Secret | ValueType::Secrets | ValueType::Section => {
                let what = "the value, or the file or variable that it refers to, is empty";
                is_blank(value).then(|| Problem::new(codes::CONFIG_INVALID_VALUE, what).hint("fill it in"))
            }
            ValueType::Text | ValueType::List | ValueType::Flag { .. } => None,
        }
    }
}

fn range_error(value: &str, min: u64, max: u64) -> Option<Problem> {
    let is_valid = value.parse().is_ok_and(|number: u64| (min..=max).contains(&number));
    (!is_valid).then(|| out_of_range(format!("{value} is out of range")).hint(format!("use {min} to {max}")))
}
