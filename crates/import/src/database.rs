//! Writes `[source]`: the URL, TLS settings, slot and publication.

use super::draft::{Draft, Heading};
use super::option_map::OptionMap;
use super::text::{Reference, has_reference, literal, quoted};

/// Debezium's default for `plugin.name`, even though `pgoutput` is usually recommended.
const DEFAULT_PLUGIN: &str = "decoderbufs";

/// Writes the `[source]` section.
pub(crate) fn source(options: &mut OptionMap, draft: &mut Draft) {
    draft.section("[source]");
    url(options, draft);
    merge_driver_tls(options, draft);
    iam(options, draft);
    password(options, draft);
    tls(options, draft);
    slot(options, draft);
    failover(options, draft);
}

fn url(options: &mut OptionMap, draft: &mut Draft) {
    let mut missing = Vec::new();
    let mut part = |name: &'static str, default: &str| match options.take(name).filter(|value| !value.is_empty()) {
        Some(value) => value,
        None => {
            missing.push(name);
            default.to_owned()
        }
    };
    let hosts = part("database.hostname", "localhost");
    let user = part("database.user", "postgres");
    let database = part("database.dbname", "postgres");
    let port = options.take("database.port").unwrap_or_default();
    let hosts: Vec<String> = hosts.split(',').map(|host| with_port(host.trim(), port.trim(), draft)).collect();
    draft.comment("database.hostname, database.port, database.user, database.dbname");
    if !missing.is_empty() {
        draft.check(&format!("the connector does not set {}.", missing.join(", ")));
    }
    let mut url = format!("postgres://{}@{}/{}", encoded(&user, draft), hosts.join(","), encoded(&database, draft));
    if options.take("database.sslpassword").is_some_and(|password| !password.is_empty()) {
        draft.comment("database.sslpassword (not shown): set PGSSLPASSWORD to the percent-encoded password");
        draft.require_variable("PGSSLPASSWORD");
        url.push_str("?sslpassword=${PGSSLPASSWORD}");
    }
    draft.interpolated("url", &url);
}

fn with_port(host: &str, port: &str, draft: &mut Draft) -> String {
    // pgjdbc allows a port for each host, and brackets around an IPv6 address.
    let is_bare_ipv6 = !has_reference(host) && !host.starts_with('[') && host.matches(':').count() > 1;
    let host = if is_bare_ipv6 { format!("[{}]", literal(host)) } else { draft.translate(host) };
    let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()));
    if port.is_empty() || has_port { host } else { format!("{host}:{}", draft.translate(port)) }
}

/// Percent-encodes a part of the URL. A value with a reference is not encoded, because it is only known at run time.
fn encoded(value: &str, draft: &mut Draft) -> String {
    if has_reference(value) {
        draft.check(&format!("the value of {value} goes into the URL unchanged; percent-encode it (%40 for @)."));
        return draft.translate(value);
    }
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let byte = |byte: u8| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    value.bytes().map(byte).collect()
}

/// Debezium passes the options of both prefixes to pgjdbc.
fn merge_driver_tls(options: &mut OptionMap, draft: &mut Draft) {
    for name in ["sslmode", "sslrootcert", "sslcert", "sslkey"] {
        let usual = format!("database.{name}");
        if !options.has(&usual)
            && let Some(value) = options.take(&format!("driver.{name}"))
        {
            draft.comment(&format!("driver.{name}: read as {usual}"));
            options.put(usual, value);
        }
    }
}

/// Imports the IAM login of RDS, which Debezium gets from its connection factory or from AWS's JDBC wrapper.
fn iam(options: &mut OptionMap, draft: &mut Draft) {
    let mut found = Vec::new();
    for name in ["database.connection.factory.class", "connection.factory.class"] {
        if options.get(name).is_some_and(|class| class.trim().ends_with("PostgresAwsIamConnectionFactory")) {
            found.push(name);
        }
    }
    for name in ["database.wrapperPlugins", "driver.wrapperPlugins"] {
        if options.get(name).is_some_and(|plugins| plugins.split(',').any(|plugin| plugin.trim() == "iam")) {
            found.push(name);
        }
    }
    if found.is_empty() {
        return;
    }
    draft.comment(&format!("{}: walpost signs the tokens with the AWS SDK's default credentials.", found.join(", ")));
    draft.raw("aws_iam", "true");
    for name in found.into_iter().chain(["database.password"]) {
        options.take(name);
    }
    if let Some(region) = options.take("database.iamRegion").or_else(|| options.take("driver.iamRegion")) {
        write_translated("aws_region", &region, draft);
    }
    for name in ["database.iamHost", "driver.iamHost", "database.iamDefaultPort", "driver.iamDefaultPort"] {
        if let Some(value) = options.take(name) {
            let why = "walpost signs each token for the host and the port in `url`, and RDS refuses a token for a \
                       custom name. Put this endpoint into `url`.";
            draft.block(name, &value, why);
        }
    }
    let mode = options.get("database.sslmode").unwrap_or("prefer").trim().to_lowercase();
    if matches!(mode.as_str(), "disable" | "allow" | "prefer") {
        options.take("database.sslmode");
        draft.comment("The IAM login needs TLS.");
        draft.key("sslmode", "require");
    }
}

/// Imports `database.password` without printing it.
fn password(options: &mut OptionMap, draft: &mut Draft) {
    let Some(password) = options.take("database.password").filter(|password| !password.is_empty()) else { return };
    match Reference::of(&password) {
        Some(Reference::File(path)) => {
            draft.comment(&format!("database.password = {password}"));
            draft.key("password_file", &path);
        }
        Some(Reference::Variable(name)) if name == "PGPASSWORD" => {
            draft.comment("database.password = ${env:PGPASSWORD}: walpost reads this variable automatically.");
            draft.require_variable(&name);
        }
        reference => {
            let advice = match reference {
                Some(Reference::Variable(name)) => {
                    format!("{password}: start walpost with PGPASSWORD=\"${name}\"")
                }
                Some(_) => {
                    format!("{password}: only Connect can resolve this reference; set PGPASSWORD")
                }
                None => "(not shown): set PGPASSWORD".to_owned(),
            };
            draft.comment(&format!("database.password = {advice}, or use a file that contains only the password:"));
            draft.comment("password_file = \"/run/secrets/postgres\"");
            draft.require_variable("PGPASSWORD");
        }
    }
}

fn tls(options: &mut OptionMap, draft: &mut Draft) {
    if let Some(mode) = options.take("database.sslmode") {
        let word = mode.trim().to_lowercase().replace('_', "-");
        draft.comment(&format!("database.sslmode = {mode}"));
        match word.as_str() {
            "allow" => draft.key("sslmode", "prefer"),
            "disable" | "prefer" | "require" | "verify-ca" | "verify-full" => draft.key("sslmode", &word),
            // A variable is resolved at run time. walpost rejects any other value, which is safer than using `prefer`.
            _ => write_translated("sslmode", &mode, draft),
        }
    }
    if let Some(file) = options.take("database.sslrootcert") {
        draft.comment("database.sslrootcert: a PEM file");
        write_translated("sslrootcert", &file, draft);
    }
    certificate(options, draft);
}

/// Imports the client certificate and its key. Each requires the other.
fn certificate(options: &mut OptionMap, draft: &mut Draft) {
    let (certificate, key) = (options.take("database.sslcert"), options.take("database.sslkey"));
    match (certificate, key) {
        (Some(certificate), Some(key)) => {
            draft.comment("database.sslcert: a PEM file");
            write_translated("sslcert", &certificate, draft);
            draft.comment("database.sslkey: a PEM or DER file");
            write_translated("sslkey", &key, draft);
        }
        (Some(certificate), None) => {
            draft.omit(
                Heading::Cannot,
                "database.sslcert",
                &certificate,
                "the key is missing; set database.sslkey too.",
            );
        }
        (None, Some(key)) => {
            draft.omit(
                Heading::Cannot,
                "database.sslkey",
                &key,
                "the certificate is missing; set database.sslcert too.",
            );
        }
        (None, None) => {}
    }
}

/// Writes a key whose value may contain Connect references.
fn write_translated(key: &str, value: &str, draft: &mut Draft) {
    let translated = draft.translate(value);
    draft.interpolated(key, &translated);
}

fn slot(options: &mut OptionMap, draft: &mut Draft) {
    if let Some(name) =
        ["slot.drop.on.stop", "slot.drop_on_stop"].into_iter().find(|name| options.get(name) == Some("true"))
    {
        draft.check(&format!(
            "{name} = true: set it to false and restart the connector before you stop it. Otherwise the connector \
             drops the slot, and rows committed before walpost starts are lost."
        ));
        options.take(name);
    }
    let slot = options.take("slot.name").unwrap_or_else(|| "debezium".to_owned());
    let plugin = options.take("plugin.name");
    let is_named = plugin.is_some();
    let plugin = plugin.unwrap_or_else(|| DEFAULT_PLUGIN.to_owned()).trim().to_lowercase();
    let publication = options.take("publication.name").unwrap_or_else(|| "dbz_publication".to_owned());
    if plugin == "pgoutput" {
        draft.comment("slot.name; plugin.name = pgoutput");
        write_translated("slot", slot.trim(), draft);
        draft.comment("publication.name");
        write_translated("publication", &publication, draft);
        return;
    }
    let why = if is_named { "" } else { " (Debezium's default)" };
    let new_slot = match has_reference(&slot) {
        true => format!("{}_walpost", draft.translate(slot.trim())),
        false => literal(&format!("{}_walpost", slot.trim().chars().take(55).collect::<String>())),
    };
    draft.check(&format!(
        "plugin.name = {plugin}{why}: slot.name = {} uses this plugin, but walpost only reads pgoutput, so the slot \
         below is new. Create it with `walpost init --older-rows leave` while the connector is running. Wait until the \
         connector has passed that point, stop it, and start walpost. Both publish the rows committed in between, so \
         none is lost. Then drop the old slot with pg_drop_replication_slot.",
        quoted(&slot)
    ));
    draft.interpolated("slot", &new_slot);
    draft.comment(&format!(
        "publication.name = {publication}: {plugin} does not use it. `walpost init` creates a publication for the \
         outbox tables."
    ));
    draft.key("publication", "walpost");
}

/// Imports `slot.failover`, which synchronizes the slot to standbys. Before PostgreSQL 17, Debezium creates an ordinary
/// slot instead, whereas `walpost init` fails.
fn failover(options: &mut OptionMap, draft: &mut Draft) {
    let Some(failover) = options.take("slot.failover") else { return };
    match failover.trim().to_lowercase().as_str() {
        "true" => {
            draft.comment(
                "slot.failover = true: needs PostgreSQL 17 or later. On older servers Debezium ignores it, but \
                 `walpost init` fails.",
            );
            draft.raw("failover", "true");
        }
        "false" => {
            draft.comment("slot.failover = false");
            draft.raw("failover", "false");
        }
        _ => draft.check(&format!("slot.failover = {failover}: set failover = true or failover = false.")),
    }
}
