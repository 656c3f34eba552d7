//! Declares the settings of one section. Each is written once: its key in the file, its type, and the variable that
//! overrides it.
//!
//! `scripts/dev/generate-reference` builds the table of keys in docs/reference/configuration.md from the settings' doc
//! comments, so their links are relative to that page. The last line of each comment has the form `Type: TYPE. Default:
//! VALUE.` or `Type: TYPE. Required.`

use std::{path::PathBuf, str::FromStr};

use super::ConfigError;

/// Declares a section of the file. A setting that one source omits is `None`, so the next source applies.
macro_rules! settings {
    (
        $(#[$about:meta])*
        pub struct $name:ident {
            $($(#[$setting_attribute:meta])* $setting:ident: $kind:ty $(= $variable:literal)?,)*
        }
        $(sections { $($section:ident: $part:ty,)* })?
    ) => {
        $(#[$about])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        pub struct $name {
            $($(#[$setting_attribute])* pub $setting: Option<$kind>,)*
            $($(#[serde(default)] pub $section: $part,)*)?
        }

        impl $name {
            /// Merges two sources. Values in `self` take precedence over values in `below`.
            pub fn or(self, below: Self) -> Self {
                Self {
                    $($setting: self.$setting.or(below.$setting),)*
                    $($($section: self.$section.or(below.$section),)*)?
                }
            }

            pub(in crate::config) fn from_variables(
                variable: &impl Fn(&str) -> Option<String>,
            ) -> Result<Self, $crate::config::ConfigError> {
                Ok(Self {
                    $($setting: None$(.or($crate::config::macros::read(variable, $variable)?))?,)*
                    $($($section: <$part>::from_variables(variable)?,)*)?
                })
            }
        }
    };
}
pub(super) use settings;

/// A setting type that can be parsed from an environment variable.
pub trait Kind: Sized {
    /// Parses `text`. `name` identifies the variable in error messages.
    fn parse(name: &'static str, text: &str) -> Result<Self, ConfigError>;
}

/// `None` if the variable is not set.
pub fn read<T: Kind>(variable: &impl Fn(&str) -> Option<String>, name: &'static str) -> Result<Option<T>, ConfigError> {
    variable(name).map(|text| T::parse(name, &text)).transpose()
}

fn number<T: FromStr>(name: &'static str, text: &str) -> Result<T, ConfigError> {
    text.parse().map_err(|_| ConfigError::BadVariable { name, text: text.to_owned(), wanted: "a number" })
}

impl Kind for u32 {
    fn parse(name: &'static str, text: &str) -> Result<Self, ConfigError> {
        number(name, text)
    }
}

impl Kind for u64 {
    fn parse(name: &'static str, text: &str) -> Result<Self, ConfigError> {
        number(name, text)
    }
}

impl Kind for bool {
    fn parse(name: &'static str, text: &str) -> Result<Self, ConfigError> {
        match text {
            "1" | "true" | "yes" => Ok(true),
            "0" | "false" | "no" => Ok(false),
            _ => Err(ConfigError::BadVariable { name, text: text.to_owned(), wanted: "true or false" }),
        }
    }
}

impl Kind for String {
    fn parse(_: &'static str, text: &str) -> Result<Self, ConfigError> {
        Ok(text.to_owned())
    }
}

impl Kind for PathBuf {
    fn parse(_: &'static str, text: &str) -> Result<Self, ConfigError> {
        Ok(text.into())
    }
}

/// A comma-separated list.
impl Kind for Vec<String> {
    fn parse(_: &'static str, text: &str) -> Result<Self, ConfigError> {
        Ok(text.split(',').map(|part| part.trim().to_owned()).collect())
    }
}
