//! Passes the headers that the file names to the destination.
//!
//! An SNS subscription filters by a message's attributes, of which there are only ten, so those headers must get one in
//! every message. With RabbitMQ, only those can become properties, because a row must not make its event expire.

use std::collections::BTreeSet;

use walpost_aws::{MAX_NAMED_HEADERS, SNS};
use walpost_core::router::{Router, Target};

use super::Conversion;
use super::router_options::PLACEMENT;
use crate::config::problems::conflict;
use crate::config::raw;
use crate::config::settings::OutboxList;
use crate::config::settings::destination::Destination;

impl Conversion<'_> {
    /// Passes the names to the destination, and rejects an outbox that has too many.
    pub(super) fn name_headers(&mut self, file: &raw::File, outboxes: &OutboxList, destination: &mut Destination) {
        if *destination.kind == walpost_rabbitmq::KIND {
            let headers = file.outboxes.iter().flat_map(|section| &section.headers.value.0);
            destination.values.set_named_headers(&Vec::from_iter(headers.map(|header| header.name.as_str())));
        }
        if *destination.kind != SNS {
            return;
        }
        let sections = Vec::from_iter(file.outboxes.iter().zip(outboxes.routers()));
        let all: BTreeSet<&str> = sections.iter().flat_map(|(section, router)| names(section, router)).collect();
        for (section, router) in sections {
            // A record does not name its outbox, so a member of the column may take the place of another outbox's header.
            let names = if router.mapping().headers_column.is_some() { all.clone() } else { names(section, router) };
            if names.len() > MAX_NAMED_HEADERS {
                let reason = conflict(format!(
                    "the file names {} headers ({}), but only {MAX_NAMED_HEADERS} are certain to be attributes of an \
                     SNS message, and a subscription's filter cannot see the others",
                    names.len(),
                    Vec::from_iter(names).join(", ")
                ))
                .hint("move some into the body or into headers_column");
                self.error(&section.headers, reason);
            }
        }
        destination.values.set_named_headers(&Vec::from_iter(all));
    }
}

/// Returns the header with the type and those that the section defines, but no other that its layout adds.
fn names<'a>(section: &raw::Outbox, router: &'a Router) -> BTreeSet<&'a str> {
    let mapping = router.mapping();
    let has_placements = section.router.value.0.iter().any(|option| option.name == PLACEMENT);
    let mut names = BTreeSet::new();
    for placed in &router.mapping().placements {
        if let Target::Header(name) = &placed.target
            && (has_placements || placed.column == mapping.type_column)
        {
            names.insert(&**name);
        }
    }
    names.extend(mapping.schema_header.as_deref());
    names.extend(mapping.constant_headers.iter().map(|(name, _)| name.as_str()));
    names.extend(mapping.shape.headers.iter().map(|(name, _)| name.as_str()));
    names.remove("id");
    names
}
