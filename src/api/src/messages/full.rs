//! The complete form of each message that has outgrown its released struct.
//!
//! The struct of the same name in the crate's root is a frozen subset, because programs write it as a literal. Both come
//! from one declaration (`messages/declare.rs`). To build a complete message, start with `default()` or convert the
//! subset with `into()`.

pub use crate::messages::{
    backfill::full::*, bulk::full::*, claim::full::*, failures::FailureVariant, failures::full::*,
    job_actions::full::*, job_fields::full::*, job_record::full::*, job_view::full::*, lease_results::full::*,
    plan::full::*, rerun::full::*, results::full::*, schedule::full::*, signals::full::*, stats::full::*,
    stream::full::*, submit::full::*, workers::full::*,
};
