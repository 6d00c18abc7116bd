//! Imports Apicurio's `AvroConverter`. `SerdeConfig` and `SchemaResolverConfig` define its options.

use super::{Import, PREFIX, is_word};

pub(super) const URL: &str = "apicurio.registry.url";
const AUTO_REGISTER: &str = "apicurio.registry.auto-register";
const VERSION: &str = "apicurio.registry.artifact.version";

pub(super) fn import(import: &mut Import<'_>) {
    if import.own.get(AUTO_REGISTER).is_some_and(|value| !is_word(value, "false")) {
        import.warn_of_registration(AUTO_REGISTER);
    }
    let url = import.take(URL).unwrap_or_default();
    import.section.check("this must be the registry's Confluent API: /apis/ccompat/v7, or v6 in an old release.");
    let login = match url.split_once("/apis/") {
        Some((base, _)) => import.url(&format!("{base}/apis/ccompat/v7")),
        None => {
            import.variable("url");
            None
        }
    };
    credentials(import, login);
    for prefix in ["apicurio.registry.request.ssl.", "apicurio.registry.tls."] {
        import.stores(prefix);
    }
    if let Some(artifact) = import.take("apicurio.registry.artifact.artifact-id") {
        import.section.pair("subject", "record");
        import.value("record_name", &artifact);
    }
    match import.take(VERSION).map(|version| version.parse::<u32>().map_err(|_| version)) {
        Some(Ok(number)) => import.section.number("version", number),
        Some(Err(version)) => {
            let why = "set `version` in [outbox.registry] to the number that the Confluent API gives this version.";
            import.undecided.block(&format!("{PREFIX}{VERSION}"), &version, why);
        }
        None => {}
    }
    wire_format(import, url.contains("/apis/registry/v3"));
}

/// Imports the credentials, whose options were renamed in Apicurio 3. `login` is the URL's `user:password`.
fn credentials(import: &mut Import<'_>, login: Option<String>) {
    let prefixes = ["apicurio.auth.", "apicurio.registry.auth."];
    let mut take = |name: &str| prefixes.iter().find_map(|prefix| import.take(&format!("{prefix}{name}")));
    if let Some(client_id) = take("client.id") {
        let url = take("service.token.endpoint");
        let secret = take("client.secret").unwrap_or_default();
        if let Some(scope) = take("client.scope") {
            import.value("scope", &scope);
        }
        match url {
            Some(url) => import.value("token_url", &url),
            None => import.variable("token_url"),
        }
        import.value("client_id", &client_id);
        import.secret("client_secret", &secret);
    } else if let Some(username) = take("username") {
        let password = take("password").unwrap_or_default();
        import.value("username", &username);
        import.secret("password", &password);
    } else if let Some(login) = login {
        import.login(&login);
    }
}

/// Blocks the file unless the converter wrote Confluent's wire format, which is the default only in Apicurio 3.
fn wire_format(import: &mut Import<'_>, is_version_3: bool) {
    let mut has = |name: &str, expected: &str| {
        let value = import.take(&format!("apicurio.registry.{name}"))?;
        Some(value.to_lowercase().ends_with(expected))
    };
    let is_short = has("id-handler", "4byteidhandler").or(has("as-confluent", "true").filter(|_| !is_version_3));
    let parts = [is_short, has("headers.enabled", "false"), has("use-id", "contentid")];
    if !parts.into_iter().all(|part| part.unwrap_or(is_version_3)) {
        let why = "walpost writes Confluent's wire format, but the converter used headers, an eight-byte ID or the \
                   global ID. Consumers need as-confluent=true, headers.enabled=false and use-id=contentId, or \
                   Confluent's deserializer, and must first read all older records.";
        import.undecided.block(super::CONVERTER, "Apicurio's AvroConverter", why);
    }
}
