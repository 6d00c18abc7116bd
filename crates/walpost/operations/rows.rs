//! The one answer to each question about outbox rows. Commands only select, act and print.
//!
//! | Question | Module |
//! |---|---|
//! | Which columns and rows does the relay publish? | [`tables`] |
//! | What became of this row? | [`state`], from [`proof`], [`dead_letters`] and [`discarded`] |
//! | Since when has the relay followed this table? | [`coverage`] |
//! | May its rows have missed the stream? | [`continuity`](super::recovering::continuity) |
//! | May rows have been updated or deleted? | [`changes`] |
//! | In which order did a key's rows commit? | [`order`] |
//! | Did the stored progress come from this database? | [`origin`], and [`lineage`] after a promotion |

pub(crate) mod changes;
pub(crate) mod coverage;
pub(crate) mod dead_letters;
pub(crate) mod discarded;
pub(crate) mod lineage;
pub(crate) mod order;
pub(crate) mod origin;
pub(crate) mod proof;
pub(crate) mod sequences;
pub(crate) mod state;
pub(crate) mod tables;
