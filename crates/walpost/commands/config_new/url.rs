//! Reads the schemas that the connection URL names, and removes its secrets before it goes into the file.

use percent_encoding::percent_decode_str;
use walpost_postgres::ConnectionSettings;

use crate::config::settings;

/// Returns the schemas in which the application looks for its tables, if its URL names them.
pub(super) fn schemas(url: &str) -> Vec<String> {
    const PARAMETER: &str = r"(?:[?&\s=+]|-c|--)(schema|currentSchema|search_path|schema_search_path)='?([^&\s']+)";
    let url = percent_decode_str(url).decode_utf8_lossy().replace(", ", ",");
    let found = fancy_regex::Regex::new(PARAMETER).ok().and_then(|pattern| pattern.captures(url.as_str()).ok()?);
    let Some(found) = found else { return Vec::new() };
    // Prisma takes one name as it is, and the others a search path.
    if &found[1] == "schema" {
        return vec![found[2].to_owned()];
    }
    let name = |text: &str| if text.starts_with('"') { text.trim_matches('"').to_owned() } else { text.to_lowercase() };
    found[2].split(',').map(name).filter(|name| !name.is_empty() && name != "$user").collect()
}

/// Removes the passwords from a URL or a connection string. Returns `None` if one remains in an unusual spelling.
pub(crate) fn without_passwords(url: &str) -> Option<String> {
    let pattern = if url.contains("://") {
        r"(?<=[?&])(ssl)?password=[^&]*&?"
    } else {
        r"(^|\s+)(ssl)?password\s*=\s*('(\\.|[^'\\])*'|(\\.|\S)*)"
    };
    let url =
        settings::password_of(url).map_or(url.to_owned(), |password| url.replacen(&format!(":{password}@"), "@", 1));
    let url = fancy_regex::Regex::new(pattern).ok()?.try_replacen(&url, 0, "").ok()?;
    let has = |name: &&str| ConnectionSettings::parameter_in(&url, name).is_some();
    (!["password", "sslpassword"].iter().any(has)).then(|| url.trim().trim_end_matches(['?', '&']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::without_passwords;

    #[test]
    fn removes_the_password_in_every_position() {
        for (url, expected) in [
            ("postgres://u:p%40@h/db", "postgres://u@h/db"),
            ("postgres://u@h/db?password=p&sslpassword=q", "postgres://u@h/db"),
            ("postgres://u@h/db?password=p&sslmode=require", "postgres://u@h/db?sslmode=require"),
            ("postgres://u:a@h/db?sslmode=require&password=p", "postgres://u@h/db?sslmode=require"),
            (r"host=h password='a \' b' user=u", "host=h user=u"),
            ("password = p host=h", "host=h"),
            ("postgres://u@h/password", "postgres://u@h/password"),
        ] {
            assert_eq!(without_passwords(url).unwrap(), expected);
        }
        assert_eq!(without_passwords("postgres://u@h/db?pass%77ord=p"), None);
    }

    #[test]
    fn finds_the_schemas_of_each_driver() {
        for (url, expected) in [
            ("postgres://h/d", ""),
            ("postgres://h/d?sslmode=require&schema=Billing", "Billing"),
            ("jdbc:postgresql://h/d?currentSchema=Billing,public", "billing public"),
            ("postgres://h/d?options=-c%20search_path%3D%22$user%22,%22Billing%22", "Billing"),
            ("host=h options=-csearch_path=billing", "billing"),
        ] {
            assert_eq!(super::schemas(url).join(" "), expected, "{url}");
        }
    }
}
