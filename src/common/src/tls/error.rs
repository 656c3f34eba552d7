//! Certificate errors. Each message is one sentence that tells the operator what to do.

use std::path::{Path, PathBuf};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {}: {why}", path.display())]
    Unreadable { path: PathBuf, why: String },
    #[error("cannot write {}: {why}", path.display())]
    Unwritable { path: PathBuf, why: String },
    #[error("{} contains {why}", path.display())]
    Malformed { path: PathBuf, why: String },
    #[error("{} already exists; {advice}", path.display())]
    Exists { path: PathBuf, advice: &'static str },
    #[error("{} does not match the certificate in {}; copy both files again", key.display(), certificate.display())]
    KeyMismatch { certificate: PathBuf, key: PathBuf },
    #[error("the certificate in {} is not signed by any CA in {}; copy both files from the same set", certificate.display(), ca.display())]
    CaMismatch { certificate: PathBuf, ca: PathBuf },
    #[error("the certificate in {} expired on {ended}; renew it with `raftq certs renew --ca CA_DIR DIR`", path.display())]
    Expired { path: PathBuf, ended: String },
    #[error("the certificate in {} is not valid until {begins}; check this machine's clock", path.display())]
    NotYetValid { path: PathBuf, begins: String },
    #[error("cannot use the certificate in {}: {why}", path.display())]
    Unusable { path: PathBuf, why: String },
    #[error("the certificate in {} is for node {found}, but this is node {own}; copy the certificate of node {own}", path.display())]
    NodeIdMismatch { path: PathBuf, found: u64, own: u64 },
    #[error(
        "the certificate in {} does not identify a node: it is for {names}. Use a certificate from `raftq certs \
         node`, or set your naming pattern in [tls]: peer = {{ name = \"n{{id}}.raftq.example\" }}",
        path.display()
    )]
    MissingNodeName { path: PathBuf, names: String },
    #[error("{0}")]
    Rejected(String),
}

impl TlsError {
    pub fn unreadable(path: &Path, why: impl ToString) -> Self {
        Self::Unreadable { path: path.to_owned(), why: why.to_string() }
    }

    pub fn unwritable(path: &Path, why: impl ToString) -> Self {
        Self::Unwritable { path: path.to_owned(), why: why.to_string() }
    }

    pub fn malformed(path: &Path, why: impl ToString) -> Self {
        Self::Malformed { path: path.to_owned(), why: why.to_string() }
    }
}
