//! Validates user-supplied cron expressions and converts them to their stored form.
//!
//! A schedule must keep its meaning until it is replaced, regardless of the leader's version. New definitions are
//! therefore stored in a form that all versions interpret identically:
//!
//! - If a day field starts with `*`, both day fields must match, as in Vixie cron. The first release accepts a match in
//!   either field unless the day of the week starts with `+`, so the stored form adds that `+`.
//! - `@midnight` is stored as `@daily`.
//!
//! [`ADDED_SEPARATOR`] marks what was changed, so that [`to_typed_form`] can return the expression as it was typed.

use raftq_types::refusal::Refusal;

use super::expression::CronExpression;

/// A thin space, which separates fields like any other whitespace but which users do not type.
const ADDED_SEPARATOR: char = '\u{2009}';
const BOTH_DAYS: &str = "+";
const MIDNIGHT: &str = "@midnight";
const DAILY: &str = "@daily";
const NICKNAMES: [&str; 7] = ["@yearly", "@annually", "@monthly", "@weekly", DAILY, MIDNIGHT, "@hourly"];

struct CronField {
    name: &'static str,
    may_hold: &'static str,
    low: u32,
    high: u32,
    /// The names of the values, starting at `low`.
    names: &'static [&'static str],
    /// Other words that the field may contain.
    words: &'static [&'static str],
    /// The period after which the field wraps around, and the corresponding `--every` unit.
    whole: &'static str,
    unit: Option<char>,
}

const DAY: usize = 2;
const WEEKDAY: usize = 4;

const FIELDS: [CronField; 5] = [
    CronField {
        name: "minute",
        may_hold: "0-59",
        low: 0,
        high: 59,
        names: &[],
        words: &[],
        whole: "hour",
        unit: Some('m'),
    },
    CronField {
        name: "hour",
        may_hold: "0-23",
        low: 0,
        high: 23,
        names: &[],
        words: &[],
        whole: "day",
        unit: Some('h'),
    },
    CronField {
        name: "day of the month",
        may_hold: "1-31, or L for the last",
        low: 1,
        high: 31,
        names: &[],
        words: &["L", "W", "LW"],
        whole: "month",
        unit: Some('d'),
    },
    CronField {
        name: "month",
        may_hold: "1-12 or JAN-DEC",
        low: 1,
        high: 12,
        names: &["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"],
        words: &[],
        whole: "year",
        unit: None,
    },
    CronField {
        name: "day of the week",
        may_hold: "0-7 or SUN-SAT; 0 and 7 are Sunday",
        low: 0,
        high: 6,
        names: &["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"],
        words: &["L", "SUNL", "MONL", "TUEL", "WEDL", "THUL", "FRIL", "SATL"],
        whole: "week",
        unit: None,
    },
];

/// Converts an expression to its stored form.
///
/// # Errors
/// Fails if the expression is invalid. The error identifies the field and suggests a correction.
pub fn to_stored_form(typed: &str) -> Result<String, Refusal> {
    let typed = typed.replace(ADDED_SEPARATOR, " ");
    let fields: Vec<&str> = typed.split_whitespace().collect();
    match fields.as_slice() {
        [name] if name.eq_ignore_ascii_case(MIDNIGHT) => Ok(format!("{DAILY}{ADDED_SEPARATOR}")),
        [name] if NICKNAMES.iter().any(|known| name.eq_ignore_ascii_case(known)) => Ok(typed),
        fields if fields.len() == FIELDS.len() && !typed.contains(['@', '=']) => {
            check(fields)?;
            Ok(if is_either_day(fields) { with_both_days(&typed) } else { typed })
        }
        fields => Err(invalid(malformed_expression_message(fields))),
    }
}

/// Converts a stored expression back to the form that the user typed.
pub fn to_typed_form(stored: &str) -> String {
    match stored.strip_suffix(ADDED_SEPARATOR) {
        Some(_) => MIDNIGHT.to_owned(),
        None => stored.replace(&format!("{ADDED_SEPARATOR}{BOTH_DAYS}"), ""),
    }
}

fn invalid(message: String) -> Refusal {
    Refusal::invalid("cron", message)
}

/// Returns whether the first release would accept a match in one day field where Vixie cron requires both.
fn is_either_day(fields: &[&str]) -> bool {
    let [day, weekday] = [fields[DAY], fields[WEEKDAY]].map(|field| field.replace('?', "*"));
    let begins = day.starts_with('*') || weekday.starts_with('*');
    begins && day != "*" && weekday != "*" && !weekday.starts_with(BOTH_DAYS)
}

fn with_both_days(typed: &str) -> String {
    let weekday = typed.trim_end().rfind(char::is_whitespace).map_or(0, |at| at + 1);
    let (before, weekday) = typed.split_at(weekday);
    format!("{before}{ADDED_SEPARATOR}{BOTH_DAYS}{weekday}")
}

fn check(fields: &[&str]) -> Result<(), Refusal> {
    for (at, (field, text)) in FIELDS.iter().zip(fields).enumerate() {
        let mut alone = ["*"; FIELDS.len()];
        alone[at] = text;
        let hint = match field
            .invalid_word_message(text)
            .or_else(|| text.split(',').find_map(|part| field.invalid_part_message(part)))
        {
            None if CronExpression::parse(&alone.join(" ")).is_some() => continue,
            hint => hint.unwrap_or_else(|| format!("{}, also as lists, a-b and */n", field.may_hold)),
        };
        return Err(invalid(format!("field {} (`{text}`) is not a valid {}: {hint}", at + 1, field.name)));
    }
    match CronExpression::parse(&fields.join(" ")) {
        Some(_) => Ok(()),
        None => Err(invalid("this combination of fields is invalid".to_owned())),
    }
}

impl CronField {
    /// Describes a word that is invalid in this field, and identifies the field in which the word is valid, if any.
    fn invalid_word_message(&self, text: &str) -> Option<String> {
        let is_known = |word: &&str| self.names.contains(word) || self.words.contains(word);
        let upper = text.to_ascii_uppercase();
        let words = upper.split(|letter: char| !letter.is_ascii_alphabetic()).filter(|word| !word.is_empty());
        let stray = words.into_iter().find(|word| !is_known(word))?;
        let other = FIELDS.iter().enumerate().find(|(_, other)| other.names.contains(&stray));
        let hint = other.map_or("also as lists, a-b and */n".into(), |(at, other)| {
            format!("`{}` is a {}, which is field {}", stray.to_ascii_lowercase(), other.name, at + 1)
        });
        Some(format!("{}; {hint}", self.may_hold))
    }

    /// Describes an oversized or zero step, a descending range, or an extra comma.
    fn invalid_part_message(&self, part: &str) -> Option<String> {
        if part.is_empty() {
            return Some("expected a value on both sides of each comma".into());
        }
        let (range, step) = part.split_once('/').unwrap_or((part, "1"));
        match step.parse::<u32>() {
            Ok(0) => Some("the step must be at least 1".into()),
            Ok(step) if step > self.high - self.low + 1 => Some(self.oversized_step_message(step)),
            Ok(_) | Err(_) => self.descending_range_message(range),
        }
    }

    fn oversized_step_message(&self, step: u32) -> String {
        let hint =
            self.unit.map_or(String::new(), |unit| format!("; for a continuous interval, use `--every {step}{unit}`"));
        format!(
            "steps restart with each {}, so the step must be at most {}{hint}",
            self.whole,
            self.high - self.low + 1
        )
    }

    fn descending_range_message(&self, range: &str) -> Option<String> {
        let (from, to) = range.split_once('-')?;
        let begin = self.number(from)?;
        // A range of days may end with Sunday.
        let end = if to.eq_ignore_ascii_case("SUN") { 7 } else { self.number(to)? };
        if begin <= end {
            return None;
        }

        let (first, last) = match self.names {
            [first, .., last] if !from.starts_with(|letter: char| letter.is_ascii_digit()) => {
                ((*first).to_owned(), (*last).to_owned())
            }
            _ => (self.low.to_string(), self.high.to_string()),
        };
        let rest = if begin > self.high { String::new() } else { format!("{from}-{last},") };
        Some(format!("a range must be ascending; use {rest}{first}-{to}"))
    }

    fn number(&self, word: &str) -> Option<u32> {
        let names = || self.names.iter().zip(self.low..).find(|(name, _)| word.eq_ignore_ascii_case(name));
        word.parse().ok().or_else(|| names().map(|(_, value)| value))
    }
}

/// Returns the error message for input that is not a five-field expression.
fn malformed_expression_message(fields: &[&str]) -> String {
    let other = match fields {
        [name, ..] if name.eq_ignore_ascii_case("@reboot") => {
            return "`@reboot` is not supported, because the cluster keeps running while its machines restart; run \
                    `raftq submit` from the machine's startup scripts"
                .into();
        }
        [name, period] if name.eq_ignore_ascii_case("@every") => {
            return format!("an interval is not a cron expression; use `--every {period}`, or `every_ms` in a request");
        }
        [zone, ..] if zone.contains('=') => {
            return format!(
                "`{zone}` is not a cron field; set the time zone with `--time-zone`, or `time_zone` in a request"
            );
        }
        [_, _, _, _, _, _]
            if fields.iter().all(|field| field.starts_with(|c: char| c == '*' || c.is_ascii_digit())) =>
        {
            "; seconds and years are not supported"
        }
        [_, _, _, _, _, _, ..] => "; put the command after `--`",
        _ => "",
    };

    format!(
        "expected five fields (minute, hour, day of the month, month, day of the week), found {}{other}; or use one \
         of {}",
        fields.len(),
        NICKNAMES.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expression_is_stored_portably_and_displayed_as_typed() {
        for (text, wanted) in [
            ("30 2 * * *", "30 2 * * *"),
            ("30 4 1-7 * */7", "30 4 1-7 * \u{2009}+*/7"),
            ("30 4 */2 * mon", "30 4 */2 * \u{2009}+mon"),
            (" 30  4 */2 *\tmon ", " 30  4 */2 *\t\u{2009}+mon "),
            ("30 4 ?/2 * mon", "30 4 ?/2 * \u{2009}+mon"),
            ("30 4 */2 * +mon", "30 4 */2 * +mon"),
            ("30 4 1,15 * mon", "30 4 1,15 * mon"),
            ("30 4 */2 * *", "30 4 */2 * *"),
            ("30 4 * * */2", "30 4 * * */2"),
            ("@Weekly", "@Weekly"),
            ("@midnight", "@daily\u{2009}"),
        ] {
            let stored = to_stored_form(text).unwrap_or_else(|refusal| panic!("{text}: {refusal}"));
            assert_eq!(stored.as_str(), wanted);
            assert_eq!(to_typed_form(&stored).as_str(), text);
            assert!(CronExpression::parse(stored.trim_end()).is_some(), "{text}");
        }
    }

    #[test]
    fn error_identifies_field_and_includes_hint() {
        for (text, wanted) in [
            ("60 * * * *", "field 1 (`60`) is not a valid minute: 0-59"),
            ("0 24 * * *", "field 2 (`24`) is not a valid hour"),
            ("0 2 0 * *", "field 3 (`0`) is not a valid day of the month"),
            ("0 2 32 * *", "field 3 (`32`) is not a valid day of the month"),
            ("0 2 * 13 *", "field 4 (`13`) is not a valid month"),
            ("0 2 * 0 *", "field 4 (`0`) is not a valid month"),
            ("0 2 * foo *", "field 4 (`foo`) is not a valid month"),
            ("0 2 * * 8", "field 5 (`8`) is not a valid day of the week"),
            ("0 2 * * monday", "field 5 (`monday`) is not a valid day of the week"),
            (
                "0 2 * fri *",
                "field 4 (`fri`) is not a valid month: 1-12 or JAN-DEC; `fri` is a day of the week, which is field 5",
            ),
            ("0 2 * MON-FRI *", "field 4 (`MON-FRI`) is not a valid month"),
            ("0 2 fri * *", "field 3 (`fri`) is not a valid day of the month"),
            (
                "0 2 1 * jan",
                "field 5 (`jan`) is not a valid day of the week: 0-7 or SUN-SAT; 0 and 7 are Sunday; `jan` is a month",
            ),
            ("mon 2 * * *", "field 1 (`mon`) is not a valid minute"),
            ("0 jan * * *", "field 2 (`jan`) is not a valid hour"),
            ("0 2 * * fri-mon", "a range must be ascending; use fri-SAT,SUN-mon"),
            ("0 2 * * 5-1", "field 5 (`5-1`) is not a valid day of the week: a range must be ascending; use 5-6,0-1"),
            ("0 2 * * 7-2", "a range must be ascending; use 0-2"),
            ("0 22-6 * * *", "field 2 (`22-6`) is not a valid hour: a range must be ascending; use 22-23,0-6"),
            ("0 2 * nov-feb *", "use nov-DEC,JAN-feb"),
            ("*/0 * * * *", "field 1 (`*/0`) is not a valid minute: the step must be at least 1"),
            ("*/90 * * * *", "each hour, so the step must be at most 60; for a continuous interval, use `--every 90m`"),
            ("0 */36 * * *", "each day, so the step must be at most 24; for a continuous interval, use `--every 36h`"),
            ("5/15 * * * *", "field 1 (`5/15`) is not a valid minute"),
            ("0 2 * *", "found 4"),
            ("0 0 2 * * *", "found 6; seconds and years are not supported"),
            ("0 2 * * * /usr/bin/backup --all", "put the command after `--`"),
            ("", "found 0"),
            ("@never", "or use one of @yearly"),
            ("@reboot", "run `raftq submit` from the machine's startup scripts"),
            ("@every 5m", "use `--every 5m`"),
            ("CRON_TZ=Europe/Berlin 0 2 * * *", "`--time-zone`"),
        ] {
            let refusal = to_stored_form(text).expect_err(text).to_string();
            assert!(refusal.contains(wanted), "{text}: {refusal}");
        }
    }

    #[test]
    fn names_and_numbers_parse_in_any_case() {
        for text in
            ["0 2 * JAN-mar Fri", "0 2 * * sun-sat", "0 2 * * sat-sun", "0 2 * * 7", "0 2 * * 0-7", "*/60 */24 * * *"]
        {
            assert_eq!(to_stored_form(text).as_deref(), Ok(text));
        }
        for text in
            ["0 2 L * *", "0 2 lw * *", "0 2 15w * *", "0 2 * * fri#2", "0 2 * * 5L", "0 2 * * friL", "0 2 ? * ?"]
        {
            assert_eq!(to_stored_form(text).as_deref(), Ok(text));
        }
    }
}
