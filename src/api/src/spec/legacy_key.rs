//! Before 0.14.0, derived keys covered more session variables. Jobs with those keys must still be found.

use raftq_types::job::Json;

use super::command_key::{Inherited, digest_without, is_session_variable};

const COVERED_VARIABLES: [&str; 5] =
    ["CONDA_PROMPT_MODIFIER", "CONDA_SHLVL", "GIT_ASKPASS", "KRB5CCNAME", "WT_SESSION"];
const COVERED_PREFIXES: [&str; 9] =
    ["ALACRITTY_", "CONDA_PREFIX_", "GNOME_TERMINAL_", "ITERM_", "KITTY_", "KONSOLE_", "VSCODE_", "WEZTERM_", "ZELLIJ"];

/// Returns the digest that an environment had before 0.14.0, unless that equals its current digest.
#[doc(hidden)]
pub fn legacy_inherited(environment: &Json) -> Option<Inherited> {
    let legacy = digest_without(environment, |name| is_session_variable(name) && !was_covered(name));
    legacy.filter(|_| legacy != digest_without(environment, is_session_variable))
}

fn was_covered(name: &str) -> bool {
    COVERED_VARIABLES.contains(&name) || COVERED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}
