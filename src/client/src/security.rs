//! A client's TLS settings, trusted CAs and token.

use std::{
    io,
    path::Path,
    sync::{Arc, RwLock},
};

use hyper::Uri;
use raftq_common::{
    net::NodeConnection,
    tls::{Connector, TrustStore},
    token::Secret,
};
use tower_service::Service;

use super::ClientError;

const HTTPS: &str = "https://";
const HTTP: &str = "http://";

/// A client uses TLS with all nodes or with none, because the cluster reports member addresses without a scheme.
#[derive(Clone, Debug, Default)]
pub(super) struct SecurityConfig {
    trust: Option<TrustStore>,
    /// Shared between clones, so a new token applies to all of them.
    token: Arc<RwLock<Option<Arc<Secret>>>>,
}

impl SecurityConfig {
    /// Enables TLS if a server address starts with `https://`, or if a CA is given and no address starts with
    /// `http://`. Without a CA, the client trusts the system's CAs.
    pub fn new(servers: &[String], ca: Option<&Path>) -> Result<Self, ClientError> {
        let has_scheme =
            |scheme| servers.iter().flat_map(|list| list.split(',')).any(|address| address.trim().starts_with(scheme));
        let has_http = has_scheme(HTTP);
        let has_https = has_scheme(HTTPS);
        if has_http && has_https {
            return Err(ClientError::Usage(
                "some servers are named with http:// and some with https://; name all in the same way".to_owned(),
            ));
        }

        let uses_tls = has_https || (ca.is_some() && !has_http);
        if !uses_tls {
            return Ok(Self::default());
        }

        let trust = TrustStore::new(ca).map_err(|error| ClientError::Usage(error.to_string()))?;
        Ok(Self { trust: Some(trust), token: Arc::default() })
    }

    pub fn with_token(self, token: Option<Secret>) -> Self {
        Self { token: Arc::new(RwLock::new(token.map(Arc::new))), ..self }
    }

    pub fn token(&self) -> Option<Arc<Secret>> {
        self.token.read().expect("no holder of this lock panics").clone()
    }

    /// Uses this token for future requests.
    pub fn set_token(&self, token: Secret) {
        *self.token.write().expect("no holder of this lock panics") = Some(Arc::new(token));
    }

    /// Replaces the trusted CAs with the CAs in this file, unless the file has none.
    pub fn reload_ca(&self, ca: &Path) {
        if let Some(trust) = &self.trust {
            // Another process may be writing the file. The next change triggers another reload.
            let _ = trust.reload(ca);
        }
    }

    pub fn trust(&self) -> Option<&TrustStore> {
        self.trust.as_ref()
    }

    pub fn uses_tls(&self) -> bool {
        self.trust.is_some()
    }

    pub fn connector(&self) -> Connector {
        Connector::new(self.trust.clone())
    }

    /// Opens a connection to `host:port` with these TLS settings and this token.
    pub async fn open(&self, node: &str) -> io::Result<NodeConnection> {
        let uri = Uri::try_from(format!("http://{node}/")).map_err(io::Error::other)?;
        let wire = Box::new(self.connector().call(uri).await?.into_inner());
        let header = |token: Arc<Secret>| format!("authorization: Bearer {}\r\nraftq-forward: 0\r\n", token.reveal());
        Ok(NodeConnection { wire, node: node.to_owned(), headers: self.token().map_or_default(header).into() })
    }

    /// Returns the prefix for `host:port` that makes another client use TLS if this one does.
    pub fn scheme(&self) -> &'static str {
        if self.uses_tls() { HTTPS } else { "" }
    }
}

#[cfg(test)]
mod tests {
    use raftq_common::tls::testing::{Certificates, now};

    use super::*;

    #[test]
    fn mixed_tls_and_plaintext_servers_are_rejected() {
        let certificates = Certificates::new(&[], now());
        let ca = &*certificates.path("ca/api-ca.pem");
        let configure = |servers: &str, ca: Option<&Path>| SecurityConfig::new(&[servers.to_owned()], ca);
        let scheme = |servers: &str, ca: Option<&Path>| configure(servers, ca).unwrap().scheme();

        assert_eq!(scheme("a:1, b:2", None), "");
        assert_eq!(scheme("a:1, b:2", Some(ca)), HTTPS);
        assert_eq!(scheme("https://a:1,b:2", Some(ca)), HTTPS);
        assert_eq!(scheme("http://a:1,b:2", Some(ca)), "");

        assert!(configure("http://a:1,https://b:2", None).is_err());
        assert!(configure("a:1", Some(Path::new("/nowhere/ca.pem"))).is_err());
    }
}
