//! The TLS mode of a port, which applies to incoming and outgoing connections.

use std::str::FromStr;

/// | mode | incoming | outgoing |
/// |---|---|---|
/// | off | plaintext | plaintext |
/// | optional | both | TLS, with a fallback to plaintext |
/// | require | TLS | TLS |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PortTlsMode {
    #[default]
    Off,
    /// For a rolling migration from `off` to `require`. An on-path attacker can downgrade a connection to plaintext.
    Optional,
    Require,
}

impl PortTlsMode {
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Optional => "optional",
            Self::Require => "require",
        }
    }
}

impl FromStr for PortTlsMode {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        [Self::Off, Self::Optional, Self::Require].into_iter().find(|mode| mode.name() == text).ok_or(())
    }
}
