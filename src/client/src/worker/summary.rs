//! Describes an error in one line, for lists, searches and the failures of steps.

use std::error::Error;

const SUMMARY_BYTES_MAX: usize = 1000;
const TYPE_NAME_BYTES_MAX: usize = 200;
/// These types say nothing about the error that they hold.
const WRAPPERS: [&str; 5] = ["str", "String", "Cow", "Box", "anyhow::Error"];

/// Returns the name of an error's type. A name as general as `Error` keeps its crate, as in `serde_json::Error`.
pub(super) fn type_name<E>() -> Option<Box<str>> {
    let path = std::any::type_name::<E>().trim_start_matches('&').split('<').next()?;
    let name = match path.rsplit("::").next()? {
        "Error" if path.starts_with("std::io") || path.starts_with("core::io") => "io::Error".to_owned(),
        "Error" => format!("{}::Error", path.split("::").next()?),
        name => name.to_owned(),
    };
    (!WRAPPERS.contains(&name.as_str())).then(|| shorten(&name, TYPE_NAME_BYTES_MAX).into())
}

/// Returns `Type: message`, followed by the root cause unless the message already has it.
pub(super) fn summarize(error_type: Option<&str>, error: &dyn Error) -> Box<str> {
    let mut summary = error_type.map_or_default(|name| format!("{name}: ")) + &error.to_string();
    let root_cause = std::iter::successors(error.source(), |&error| error.source()).last().map(ToString::to_string);
    if let Some(cause) = root_cause.filter(|cause| !summary.contains(cause.as_str())) {
        summary += &format!(" (caused by {cause})");
    }
    one_line(&summary)
}

pub(super) fn one_line(text: &str) -> Box<str> {
    let lines: Vec<&str> = text.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty()).collect();
    shorten(&lines.join(" "), SUMMARY_BYTES_MAX).into()
}

/// Returns the start of `text`, without splitting a character.
pub(super) fn shorten(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

#[cfg(test)]
mod tests {
    use std::{io, num::ParseIntError};

    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("cannot send\n  the mail")]
    struct MailError(#[source] io::Error);

    #[test]
    fn type_name_omits_modules_and_wrappers() {
        let names = [type_name::<ParseIntError>(), type_name::<io::Error>(), type_name::<serde_json::Error>()];
        assert_eq!(names.map(Option::unwrap), ["ParseIntError", "io::Error", "serde_json::Error"].map(Box::from));
        assert_eq!([type_name::<&str>(), type_name::<String>(), type_name::<Box<dyn Error>>()], [None, None, None]);
    }

    #[test]
    fn summarize_joins_lines_and_adds_only_a_new_root_cause() {
        let summary = |cause: &str| summarize(Some("MailError"), &MailError(io::Error::other(cause)));
        assert_eq!(&*summary("refused"), "MailError: cannot send the mail (caused by refused)");
        assert_eq!(&*summary("the mail"), "MailError: cannot send the mail");
        assert!((SUMMARY_BYTES_MAX - 1..=SUMMARY_BYTES_MAX).contains(&summary(&"é".repeat(2000)).len()));
    }
}
