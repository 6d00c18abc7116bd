//! Removes secrets from the connection URL before it goes into the file.

use walpost_postgres::ConnectionSettings;

use crate::config::settings;

/// Removes the passwords from a URL or a connection string. Returns `None` if one remains in an unusual spelling.
pub(super) fn without_passwords(url: &str) -> Option<String> {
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
}
