//! The `limits` of a spec: `NAME`, `NAME:MAX` or `NAME:RATE`.
//!
//! The last colon always starts the limit, because a mistyped limit would otherwise create a new, unlimited group. A
//! name that contains a colon therefore requires a limit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    job,
    limits::truncate_for_quote,
    rate::{InvalidRate, Rate},
    refusal::Refusal,
};

/// A job's limit groups in the core's form.
#[derive(Default)]
pub(super) struct LimitGroups {
    pub limits: Vec<(Arc<str>, Option<u32>)>,
    pub rates: BTreeMap<Arc<str>, Rate>,
}

enum Limit {
    Concurrency(Option<u32>),
    Rate(Rate),
}

/// Parses the entries of `limits`. A group can appear several times, and all of its limits apply.
pub(super) fn parse(texts: &[Box<str>]) -> Result<LimitGroups, Refusal> {
    let entries = texts.iter().map(|text| parse_entry(text)).collect::<Result<Vec<_>, _>>()?;
    let without_rate = entries.iter().filter(|(_, limit)| matches!(limit, Limit::Concurrency(_)));
    let mut listed: BTreeSet<&str> = without_rate.map(|(name, _)| *name).collect();

    let mut groups = LimitGroups::default();
    for (name, limit) in entries {
        match limit {
            Limit::Concurrency(max) => groups.limits.push((name.into(), max)),
            Limit::Rate(rate) => {
                let other = groups.rates.get(name).copied().unwrap_or(rate);
                // A group has one window, and a rate within both `5/s` and `1000/d` would be as low as `5/432s`.
                let Some(stricter) = [other, rate].into_iter().find(|own| *own == other.within(rate)) else {
                    let name = truncate_for_quote(name);
                    let message = format!("the group '{name}' cannot have both {other} and {rate}; use two groups");
                    return Err(Refusal::invalid("limits", message));
                };
                groups.rates.insert(name.into(), stricter);
                if listed.insert(name) {
                    groups.limits.push((name.into(), None));
                }
            }
        }
    }
    Ok(groups)
}

/// The inverse of [`parse`].
pub(super) fn format(spec: &job::Spec) -> Vec<Box<str>> {
    let mut texts = Vec::new();
    for (name, max) in &spec.limits {
        let rate = spec.rates.get(name);
        texts.extend(max.map(|max| format!("{name}:{max}")));
        texts.extend(rate.map(|rate| format!("{name}:{rate}")));
        if max.is_none() && rate.is_none() {
            texts.push(name.to_string());
        }
    }
    texts.into_iter().map(Into::into).collect()
}

fn parse_entry(text: &str) -> Result<(&str, Limit), Refusal> {
    let Some((name, limit)) = text.rsplit_once(':') else { return Ok((text, Limit::Concurrency(None))) };
    let limit = if limit.contains('/') {
        limit.parse().map(Limit::Rate).map_err(|error: InvalidRate| error.to_string())
    } else {
        let expected = "expected NAME, NAME:MAX with a nonnegative integer, or NAME:RATE such as smtp:5/s";
        limit.parse().map(|max| Limit::Concurrency(Some(max))).map_err(|_| expected.to_owned())
    };
    let invalid = |cause| Refusal::invalid("limits", format!("invalid limit '{}': {cause}", truncate_for_quote(text)));
    Ok((name, limit.map_err(invalid)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(texts: &[&str]) -> Result<LimitGroups, Refusal> {
        parse(&texts.iter().map(|text| Box::from(*text)).collect::<Vec<_>>())
    }

    #[test]
    fn parse_names_that_resemble_rates_keeps_released_meaning() {
        let groups = parsed(&["5/s", "db/main", "smtp:5/s:3", "http://host/path:2"]).expect("valid limits");
        let limits: Vec<_> = groups.limits.iter().map(|(name, max)| (&**name, *max)).collect();
        assert_eq!(limits, [("5/s", None), ("db/main", None), ("smtp:5/s", Some(3)), ("http://host/path", Some(2))]);
        assert!(groups.rates.is_empty());
    }

    #[test]
    fn parse_rate_and_max_lists_the_group_once() {
        let groups = parsed(&["smtp:5/s", "smtp:3", "api:20/10s"]).expect("valid limits");
        assert_eq!(groups.limits, [("smtp".into(), Some(3)), ("api".into(), None)]);
        assert_eq!(groups.rates["api"], Rate { count: 20, per_ms: 10_000 });
    }

    #[test]
    fn parse_two_rates_keeps_the_stricter() {
        assert_eq!(parsed(&["a:6/s", "a:5/s", "a:7/s"]).expect("valid limits").rates["a"].to_string(), "5/s");
    }

    #[test]
    fn parse_invalid_rate_fails() {
        for texts in [&["a:0/s"][..], &["a:5/year"], &["a:x"], &["a:5/s", "a:1000/d"]] {
            assert!(parsed(texts).is_err(), "{texts:?}");
        }
    }
}
