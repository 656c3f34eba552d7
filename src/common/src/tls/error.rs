//! Certificate errors. Each message is one sentence that tells the operator what to do.

use std::path::{Path, PathBuf};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {}: {why}", path.display())]
    Unreadable { path: PathBuf, why: String },
    #[error("cannot write {}: {why}", path.display())]
    Unwritable { path: PathBuf, why: String },
    #[error("{} holds {why}", path.display())]
    Malformed { path: PathBuf, why: String },
    #[error("{} is there already; {advice}", path.display())]
    Exists { path: PathBuf, advice: &'static str },
    #[error("{} does not belong to the certificate in {}; copy both anew", key.display(), certificate.display())]
    KeyMismatch { certificate: PathBuf, key: PathBuf },
    #[error("the certificate in {} is not signed by any CA in {}; copy both from one set", certificate.display(), ca.display())]
    CaMismatch { certificate: PathBuf, ca: PathBuf },
    #[error("the certificate in {} ended on {ended}; make a new one: `raftq certs renew --ca CA_DIR DIR`", path.display())]
    Expired { path: PathBuf, ended: String },
    #[error("the certificate in {} begins on {begins}; set this machine's clock", path.display())]
    NotYetValid { path: PathBuf, begins: String },
    #[error("the certificate in {} can't be used: {why}", path.display())]
    Unusable { path: PathBuf, why: String },
    #[error("the certificate in {} is of node {found}, and this is node {own}; copy the one of node {own}", path.display())]
    NodeIdMismatch { path: PathBuf, found: u64, own: u64 },
    #[error(
        "the certificate in {} names no node: it is for {names}. Use one of `raftq certs node`, or say in [tls] how yours are named: \
         peer = {{ name = \"n{{id}}.raftq.example\" }}",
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
