//! Renders the settings in effect as TOML, with the origin of each, for `walpost config show`.

pub(super) mod secrets;

use std::fmt::Write as _;
use std::path::Path;
use walpost_postgres::client::connection::TlsMode;

use toml::Spanned;
use toml::de::{DeTable, DeValue};
use walpost_core::dlq::OnClosedRoute;
use walpost_core::quoting::{toml_key, toml_string};
use walpost_core::router::outbox::Outbox;

use self::secrets::Hider;
use super::finding::KeyFinding;
use super::overrides::Overrides;
use super::raw::{self, Section};
use super::reader::join;
use super::{Environment, Error, Purpose, Settings, is_replaced_by_variables, load};

/// The column at which the origins begin, unless a line is longer.
const ORIGIN_COLUMN: usize = 60;

/// Returns the text.
///
/// # Errors
/// The file is unreadable or invalid. A secret that this machine lacks is no error.
pub(crate) fn render(path: &Path, env: &dyn Environment) -> Result<String, Error> {
    let loaded = match load(Purpose::Inspection, path, env) {
        Err(Error::Invalid { errors, .. }) if errors.iter().any(KeyFinding::is_missing_secret) => {
            load(Purpose::Migration, path, env)?
        }
        loaded => loaded?,
    };
    let mut text = String::new();
    if !is_replaced_by_variables(path, env) {
        text = env.read_configuration(path).map_err(|cause| super::unreadable(path, &cause))?;
    }
    Ok(of_text(&text, &loaded.settings, env))
}

pub(super) fn of_text(text: &str, settings: &Settings, env: &dyn Environment) -> String {
    let (mut root, _) = DeTable::parse_recoverable(text);
    let overrides = Overrides::apply(root.get_mut(), text, env);
    let has_webhook = secrets::has_webhook(root.get_ref());
    let mut writer =
        Writer { settings, overrides, has_webhook, sections: raw::manual(), outbox: None, out: String::new() };
    writer.out += "# The settings in effect. References are not expanded, and *** hides a secret.\n";
    writer.table("", Some(root.get_ref()), false);
    writer.out
}

struct Writer<'a> {
    settings: &'a Settings,
    overrides: Overrides,
    has_webhook: bool,
    sections: Vec<Section>,
    /// The outbox whose section is being written.
    outbox: Option<&'a Outbox>,
    out: String,
}

impl Writer<'_> {
    /// Writes a section's keys, and then its nested sections. `table` is `None` if only defaults apply.
    fn table(&mut self, path: &str, table: Option<&DeTable<'_>>, is_repeated: bool) {
        match path {
            "" => {}
            _ if is_repeated => self.out += &format!("\n[[{path}]]\n"),
            _ => self.out += &format!("\n[{path}]\n"),
        }
        let mut entries = Vec::from_iter(table.into_iter().flatten());
        entries.sort_by_key(|(name, _)| name.span().start);
        for (name, value) in entries.iter().filter(|(_, value)| !is_section(value.get_ref())) {
            let variable = self.overrides.variable_of(value).map(str::to_owned);
            let hider = Hider { is_literal: variable.is_some(), has_webhook: self.has_webhook };
            let shown = value_text(path, name.get_ref(), value.get_ref(), &hider);
            let origin = variable.map_or_else(|| "file".to_owned(), |name| format!("variable {name}"));
            if (path, name.get_ref().as_ref()) == ("source", "sslmode")
                && let Some(stricter) = self.stricter_sslmode(value.get_ref())
            {
                self.line("sslmode", &toml_string(stricter), &format!("the URL, which is stricter than the {origin}"));
                continue;
            }
            self.line(&toml_key(name.get_ref()), &shown, &origin);
        }
        for (name, default) in self.defaults(path) {
            if table.is_none_or(|table| table.get(name).is_none()) {
                self.line(name, &default, "default");
            }
        }
        for (name, value) in entries.iter().filter(|(_, value)| is_section(value.get_ref())) {
            self.nested(&join(path, &toml_key(name.get_ref())), value);
        }
        for name in self.implied_sections(path) {
            if table.is_none_or(|table| table.get(name).is_none()) {
                self.table(&join(path, name), None, false);
            }
        }
    }

    /// Returns the TLS mode in effect, if that is stricter than the one that `source.sslmode` names.
    fn stricter_sslmode(&self, configured: &DeValue<'_>) -> Option<&'static str> {
        let (mode, weaker): (_, &[&str]) = match self.settings.connection().tls().mode {
            TlsMode::Disable => return None,
            TlsMode::Prefer => ("prefer", &["disable"]),
            TlsMode::Require => ("require", &["disable", "allow", "prefer"]),
            TlsMode::VerifyCa => ("verify-ca", &["disable", "allow", "prefer", "require"]),
            TlsMode::VerifyFull => ("verify-full", &["disable", "allow", "prefer", "require", "verify-ca"]),
        };
        weaker.contains(&configured.as_str()?).then_some(mode)
    }

    fn nested(&mut self, path: &str, value: &Spanned<DeValue<'_>>) {
        let DeValue::Array(elements) = value.get_ref() else {
            return self.table(path, value.get_ref().as_table(), false);
        };
        for (index, element) in elements.iter().enumerate() {
            if path == "outbox" {
                self.outbox = self.settings.all_outboxes().get(index);
            }
            self.table(path, element.get_ref().as_table(), true);
        }
    }

    fn line(&mut self, key: &str, value: &str, origin: &str) {
        // Writing to a String cannot fail.
        let _ = writeln!(self.out, "{:<ORIGIN_COLUMN$} # {origin}", format!("{key} = {value}"));
    }

    /// Returns the sections that apply even if the file lacks them.
    fn implied_sections(&self, path: &str) -> Vec<&'static str> {
        let other_mode = if self.settings.is_polling() { "checkpoint" } else { "poll" };
        let mut names = Vec::from_iter(raw::File::SECTIONS.into_iter().filter(|_| path.is_empty()));
        names.retain(|name| *name != other_mode && !self.defaults(name).is_empty());
        names
    }

    /// Returns the keys of a section that have a default, and those in TOML syntax.
    fn defaults(&self, path: &str) -> Vec<(&'static str, String)> {
        let section = self.sections.iter().find(|section| section.header.trim_matches(['[', ']']) == path);
        let mut defaults = Vec::new();
        for key in section.into_iter().flat_map(|section| &section.keys) {
            if let Some(value) = self.derived_default(path, key.name) {
                defaults.push((key.name, toml_string(&value)));
            } else if key.default != "none" {
                defaults.push((key.name, key.default.clone()));
            }
        }
        defaults
    }

    /// Returns a default that depends on other settings.
    fn derived_default(&self, path: &str, key: &str) -> Option<String> {
        if (path, key) == ("", "name") {
            return Some(self.settings.name().to_owned());
        }
        if (path, key) == ("dead_letter", "on_closed_route") {
            let dead_letter = self.settings.dead_letter();
            let value = match dead_letter.policy().on_closed_route {
                OnClosedRoute::Hold if dead_letter.defers => "defer",
                OnClosedRoute::Hold => "hold",
                OnClosedRoute::DeadLetter => "dead_letter",
            };
            return Some(value.to_owned());
        }
        let router = &self.outbox.filter(|_| path == "outbox")?.router;
        let mapping = router.mapping();
        match key {
            "topic" if mapping.shape.topic.is_some() => mapping.shape.topic.as_ref().map(ToString::to_string),
            "topic" if !mapping.route_mapping.rejects_unlisted => {
                let template = mapping.topic_replacement.replace("${routedByValue}", "{route}");
                Some(template.replace("${schema}", "{schema}"))
            }
            "id_column" => Some(mapping.id_column.clone()),
            "key_column" if !mapping.is_keyless => Some(mapping.key_column.clone()),
            "payload_column" => Some(mapping.payload_column.clone()),
            "route_column" => Some(mapping.route_column.clone()),
            "type_column" => Some(mapping.type_column.clone()),
            "headers_column" => mapping.headers_column.clone(),
            _ => None,
        }
    }
}

fn is_section(value: &DeValue<'_>) -> bool {
    match value {
        DeValue::Array(elements) => !elements.is_empty() && elements.iter().all(|element| element.get_ref().is_table()),
        other => other.is_table(),
    }
}

fn value_text(path: &str, key: &str, value: &DeValue<'_>, hider: &Hider) -> String {
    let plain = match value {
        DeValue::String(text) => return toml_string(&hider.hide(&join(path, key), text)),
        DeValue::Array(elements) => {
            let elements = elements.iter().map(|element| value_text(path, key, element.get_ref(), hider));
            return format!("[{}]", Vec::from_iter(elements).join(", "));
        }
        DeValue::Table(table) => {
            let mut members = Vec::new();
            for (name, member) in table {
                let shown = value_text(&join(path, key), name.get_ref(), member.get_ref(), hider);
                members.push(format!("{} = {shown}", toml_key(name.get_ref())));
            }
            return format!("{{ {} }}", members.join(", "));
        }
        DeValue::Integer(integer) => integer.to_string(),
        DeValue::Float(float) => float.to_string(),
        DeValue::Boolean(boolean) => return boolean.to_string(),
        DeValue::Datetime(time) => time.to_string(),
    };
    let shown = hider.hide(&join(path, key), &plain);
    if shown == plain { plain } else { toml_string(&shown) }
}
