//! Prints what `walpost init` is doing. A dry run lists the steps in full.

use walpost_postgres::objects::Object;
use walpost_postgres::set_up::{Action, Step};

#[derive(Debug, Default)]
pub(super) struct Summary {
    has_named_own_tables: bool,
}

impl Summary {
    /// Gives all of the relay's own objects one line. The line of a new object names its owner, and the command's last
    /// lines report the grants.
    pub(super) fn print(&mut self, steps: &[Step]) {
        for step in steps {
            match (step.action, &step.object) {
                (Action::Create, Object::Table(_)) => self.name_own_tables(),
                (Action::Create, Object::Schema)
                | (Action::Complete | Action::HandOver | Action::Grant | Action::Record, _) => {}
                (Action::Create, _) => report!("Creating {}", step.description),
                (Action::Drop, _) if let Some(object) = step.description.strip_prefix("drops ") => {
                    report!("Dropping {object}");
                }
                (Action::Alter | Action::Drop | Action::Lock, _) => report!("This command {}", step.description),
            }
        }
    }

    fn name_own_tables(&mut self) {
        if !self.has_named_own_tables {
            report!("Creating the relay's own tables in the schema walpost");
            self.has_named_own_tables = true;
        }
    }
}
