//! Warnings about who can run commands on a cluster (docs/operations/security.md).

use raftq_api::ClusterStatus;

/// The advice after the removal of a node that held the CA keys.
pub fn rotation_advice(removed: u64) -> String {
    format!("node {removed} held the CA keys; if someone else can read its disk, run `raftq cluster rotate-ca`")
}

/// Explains why the cluster is exposed to other machines.
pub fn insecure_warning(status: &ClusterStatus) -> Option<String> {
    match (&status.insecure, &status.open) {
        (Some(insecure), _) if status.auth.as_deref() == Some("require") => Some(format!(
            "{insecure} accepts connections without TLS, so others on the network can read the tokens (docs/operations/security.md)"
        )),
        (Some(insecure), _) => Some(format!(
            "anyone who can connect to {insecure} controls the cluster: set up TLS and tokens (docs/operations/security.md)"
        )),
        (None, Some(open)) => {
            Some(format!("anyone who can connect to {open} can run commands: require tokens with `raftq auth require`"))
        }
        (None, None) => None,
    }
}

/// Describes whether tokens are required. Returns `None` if the cluster uses neither tokens nor TLS.
pub fn auth_summary(status: &ClusterStatus) -> Option<String> {
    let summary = match status.auth.as_deref()? {
        "require" => "required",
        "observe" => "not required yet; `raftq auth` lists who would be refused",
        _ if status.tls.is_none() => return None,
        _ => "not required",
    };
    Some(summary.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cluster_is_secure_only_with_tls_and_tokens() {
        let status = |insecure: bool, auth: &str| {
            let address = |is: bool| is.then_some("10.0.0.1:7401");
            let tls = (!insecure).then(|| json!({}));
            json!({ "insecure": address(insecure), "open": address(auth != "require"), "auth": auth, "tls": tls })
        };

        for (insecure_port, auth, warning, summary) in [
            (true, "off", Some("set up TLS and tokens"), None),
            (true, "require", Some("read the tokens"), Some("required")),
            (false, "off", Some("can run commands"), Some("not required")),
            (false, "observe", Some("can run commands"), Some("not required yet")),
            (false, "require", None, Some("required")),
        ] {
            let status: ClusterStatus = serde_json::from_value(status(insecure_port, auth)).unwrap();
            let text = insecure_warning(&status).unwrap_or_default();
            assert!(text.contains(warning.unwrap_or_default()), "{status:?}: {text}");
            assert_eq!(text.is_empty(), warning.is_none(), "{status:?}: {text}");
            let text = auth_summary(&status).unwrap_or_default();
            assert!(text.starts_with(summary.unwrap_or_default()), "{status:?}: {text}");
        }

        assert_eq!(insecure_warning(&ClusterStatus::default()), None);
        assert_eq!(auth_summary(&ClusterStatus::default()), None);
    }
}
