//! Finds the `SECURITY DEFINER` functions in the schema `walpost` that every role may run.
//!
//! walpost revokes that when it creates them. `pg_restore --no-privileges` brings PostgreSQL's default back, and any
//! role that may use the schema could then run them as the outbox's owner.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;

use crate::client::error::Error;
use crate::client::sql::{Session, field};
use crate::objects::functions::ENQUEUE;

const OPEN: &str = "
SELECT proname::text AS name, oid::regprocedure::text AS signature, pg_get_userbyid(proowner)::text AS owner,
       pg_has_role(proowner, 'USAGE') AS is_owned
FROM pg_proc
WHERE pronamespace = to_regnamespace('walpost') AND prosecdef AND has_function_privilege('public', oid, 'EXECUTE')
ORDER BY signature";

/// A function that runs as its owner, and that `PUBLIC` may run.
#[derive(Debug, Clone)]
pub(crate) struct OpenFunction {
    pub(crate) name: String,
    /// The qualified name and the parameters, as SQL.
    pub(crate) signature: String,
    owner: String,
    /// Whether the session's role may act as its owner.
    pub(crate) is_owned: bool,
}

impl OpenFunction {
    pub(crate) async fn read_all(session: &Session) -> Result<Vec<Self>, Error> {
        let mut functions = Vec::new();
        for row in session.query(OPEN, &[]).await? {
            functions.push(Self {
                name: field(&row, "name")?,
                signature: field(&row, "signature")?,
                owner: field(&row, "owner")?,
                is_owned: field(&row, "is_owned")?,
            });
        }
        Ok(functions)
    }

    /// Returns whether it inserts events. Only its owner makes such a function run as itself, and the application may
    /// depend on the grant to `PUBLIC`.
    pub(crate) fn is_enqueue(&self) -> bool {
        self.name.starts_with(ENQUEUE)
    }

    /// Describes the function. The caller knows the next step.
    pub(crate) fn message(&self) -> String {
        format!("every role that may use the schema can run {} as the role \"{}\"", self.signature, self.owner)
    }
}

/// Warns if `PUBLIC` may run one of walpost's own `SECURITY DEFINER` functions.
pub async fn open_functions(session: &Session) -> Result<Option<Finding>, Error> {
    let functions = OpenFunction::read_all(session).await?;
    let Some(function) = functions.iter().find(|function| !function.is_enqueue()) else { return Ok(None) };
    let introduction = format!("with the URL of the role \"{}\" in WALPOST_SOURCE__URL, run: ", function.owner);
    let hint = Hint::new(introduction).walpost("init");
    Ok(Some(Finding::warning(codes::FUNCTION_EXPOSED, "schema walpost", function.message(), hint)))
}
