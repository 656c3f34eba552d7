//! The only place that selects the cryptography provider. If Cargo features enabled two providers, the library's
//! default would panic on the first connection.

use std::sync::{Arc, LazyLock};

use rustls::crypto::{CryptoProvider, ring};

static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(ring_provider);

/// The library deprecates `ring` because it has no post-quantum key exchange. The alternative, aws-lc, takes several
/// times longer to build and requires more tools.
#[expect(deprecated, reason = "chosen all the same")]
fn ring_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

pub fn provider() -> Arc<CryptoProvider> {
    Arc::clone(&PROVIDER)
}
