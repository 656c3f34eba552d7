//! States a selection as it was resolved, so that a user can notice a misunderstanding before confirming a change.

use std::cell::RefCell;

use raftq_api::Filter;
use raftq_calendar::Direction;

use crate::{
    output::humanize,
    parse::{
        selector::{Period, SelectorArgs},
        units,
    },
};

/// Returns each condition of the selection in words, with dates in place of relative times.
pub fn describe_conditions(selection: &SelectorArgs, now: u64) -> Vec<String> {
    let (since, until) = match selection.period {
        Period::Lifetime => ("unfinished, or finished after", "submitted before"),
        Period::Failure => ("failed after", "failed before"),
    };
    let date = |at: Option<u64>| humanize::timestamp(at.unwrap_or_default(), now);

    let conditions = selection.flags().map(|(name, value)| match name {
        "since" => format!("{since} {}", date(selection.since)),
        "until" => format!("{until} {}", date(selection.until)),
        "filter" => with_dates(&value, now),
        _ => format!("{name} {value}"),
    });
    conditions.chain(selection.includes_archived().then(|| "including archived jobs".to_owned())).collect()
}

/// Returns whether the selection has a time, which its user may have meant the other way around.
pub fn has_times(selection: &SelectorArgs) -> bool {
    let has_times_in_filter = selection.filter.as_deref().is_some_and(|filter| !find_times(filter).is_empty());
    selection.since.is_some() || selection.until.is_some() || has_times_in_filter
}

fn with_dates(filter: &str, now: u64) -> String {
    let times = find_times(filter).into_iter();
    let dates = times.map(|(text, at)| format!(", where {text} means {}", humanize::timestamp(at, now)));
    format!("{filter}{}", dates.collect::<String>())
}

/// Returns each time in the filter as it was typed, with the start of its interval.
fn find_times(filter: &str) -> Vec<(String, u64)> {
    let found = RefCell::new(Vec::new());
    let resolve = |text: &str, is_future: bool| {
        let span =
            units::reference_time().parse_span(text, if is_future { Direction::Future } else { Direction::Past })?;
        found.borrow_mut().push((text.to_owned(), span.start));
        Some(span)
    };

    // The cluster reports an invalid filter.
    drop(Filter::parse_at(filter, &resolve));
    found.into_inner()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describe_filter_with_relative_time_states_the_date() {
        let filter = Some("ended_at > 7d and priority < 7".to_owned());
        let selection = SelectorArgs { queue: Some("api".to_owned()), filter, ..SelectorArgs::default() };

        let conditions = describe_conditions(&selection, 0);

        assert_eq!(conditions[0], "queue api");
        assert!(conditions[1].starts_with("ended_at > 7d and priority < 7, where 7d means "), "{conditions:?}");
        assert_eq!(conditions[1].matches("where").count(), 1);
    }
}
