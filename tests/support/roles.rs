//! A role with only the privileges that the relay needs.

use walpost_testkit::relay::toml_string;

use crate::support::rig::Rig;

/// Makes the relay connect as a role with only the documented privileges, and so without `pg_read_all_stats`.
pub(crate) fn use_plain_role(rig: &mut Rig) -> String {
    let role = rig.database.name().to_owned();
    rig.sql(&format!(
        "CREATE ROLE {role} LOGIN REPLICATION; GRANT USAGE ON SCHEMA walpost TO {role}; \
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA walpost TO {role}"
    ));
    let url = rig.database.endpoint().url_for(&role, None, rig.database.name());
    rig.configure(|config| config.set("source", "url", &toml_string(&url)));
    role
}
