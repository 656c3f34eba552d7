//! Parses arguments and input that several commands share.

pub mod completion;
pub mod field_assignment;
pub mod implicit_separator;
pub mod input;
pub mod period;
pub mod resources;
pub mod selector;
pub mod suggestions;
pub mod units;

/// Returns the value parser of an argument that a command shares with others, but does not accept itself.
pub fn reject<T: 'static>(advice: &'static str) -> impl Fn(&str) -> Result<T, &'static str> + Clone + 'static {
    move |_| Err(advice)
}
