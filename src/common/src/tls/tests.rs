//! Tests of certificates from `raftq certs`, of invalid certificates, and of connections that use them.

use std::{fs, io, path::Path, sync::Arc, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::{
    cert_dir::RenewalScope::{All, ExpiringSoon, WithHosts},
    testing::{Certificates, now},
    *,
};

const DAY_S: u64 = 86_400;

fn load(directory: &Path, port: &str) -> Result<Credentials, TlsError> {
    Credentials::load(&PortFiles::in_directory(directory, port), now())
}

#[test]
fn each_port_has_certificate_from_separate_ca() {
    let certificates = Certificates::new(&[1, 2], now());
    let node = certificates.path("node1");
    let peer = load(&node, "peer").unwrap();
    let api = load(&node, "api").unwrap();
    assert_eq!(peer.certificate.names, ["n1.peer.prod.raftq.internal"]);
    assert_eq!(api.certificate.names, ["n.example", "localhost", "127.0.0.1", "::1"]);
    assert_eq!((peer.certificate.ends - now()).div_ceil(DAY_S), 365);
    assert_eq!((peer.ca_ends.expect("its own CA") - now()).div_ceil(DAY_S), 3650);

    // The peer port does not accept an API certificate.
    fs::copy(node.join("api.pem"), node.join("peer.pem")).unwrap();
    fs::copy(node.join("api.key"), node.join("peer.key")).unwrap();
    assert!(matches!(load(&node, "peer"), Err(TlsError::CaMismatch { .. })));
}

#[test]
fn mismatched_files_are_rejected_by_name() {
    let fixture = Certificates::new(&[1, 2], now());
    let node = fixture.path("node1");
    let other = fixture.path("node2");
    let load_error_with = |name: &str, bytes: &[u8]| {
        let path = node.join(name);
        let original = fs::read(&path).expect("the file exists");
        fs::write(&path, bytes).unwrap();
        let error = load(&node, "peer").expect_err(name);
        fs::write(&path, original).unwrap();
        error.to_string()
    };

    let key = fs::read(other.join("peer.key")).expect("the file exists");
    assert!(load_error_with("peer.key", &key).contains("does not match the certificate"));
    assert!(load_error_with("peer.key", b"half").contains("peer.key"));
    let unsupported = b"-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
    assert!(load_error_with("peer.key", unsupported).contains("an unsupported key"));
    assert!(load_error_with("peer.pem", b"").contains("no certificate in PEM format"));
    let ca = fs::read(node.join("api-ca.pem")).expect("the file exists");
    assert!(load_error_with("peer-ca.pem", &ca).contains("not signed by any CA"));
    load(&node, "peer").expect("as before");
}

#[test]
fn expiring_certificates_are_rejected_and_renewed() {
    let begun = now() - 300 * DAY_S;
    let certificates = Certificates::new(&[1], begun);
    let ca = certificates.path("ca");
    let node = certificates.path("node1");
    let files = PortFiles::in_directory(&node, "peer");
    let ended = Credentials::load(&files, begun + 366 * DAY_S).expect_err("a year is over");
    assert!(ended.to_string().contains("raftq certs renew"), "{ended}");

    let authorities = cert_dir::read_authorities(&ca).expect("as written");
    let renewed = cert_dir::renew_node(&node, &authorities, ExpiringSoon, now()).unwrap();
    assert_eq!(renewed, [node.join("peer.pem"), node.join("api.pem")]);
    assert!(Credentials::load(&files, now() + 364 * DAY_S).is_ok());
    assert!(cert_dir::renew_node(&node, &authorities, ExpiringSoon, now()).expect("nothing to do").is_empty());

    // Other nodes would not trust another CA's certificate.
    let other = ClusterCas::generate("prod", None, now()).unwrap();
    let refused = cert_dir::renew_node(&node, &other, All, now()).expect_err("unknown here");
    assert!(refused.to_string().contains("Append that certificate to the file on every node first"), "{refused}");

    // Trusting that CA would not help, because the cluster name is part of each node's name.
    let renamed = ClusterCas::generate("test", None, now()).unwrap();
    let refused = cert_dir::renew_node(&node, &renamed, All, now()).expect_err("another name");
    assert!(refused.to_string().contains("with the --name of the old CA"), "{refused}");
}

#[test]
fn startup_rejects_expired_certificate() {
    let certificates = Certificates::new(&[1], now() - 366 * DAY_S);
    let refused =
        CertReloader::open(certificates.settings(1, PortTlsMode::Require), 1, now()).err().expect("a year is over");
    assert!(matches!(refused, TlsError::Expired { .. }), "{refused}");
}

#[test]
fn moved_node_warns_until_certificate_covers_new_host() {
    let certificates = Certificates::new(&[1], now());
    let moved = TlsSettings { host: Some("10.0.0.33".to_owned()), ..certificates.settings(1, PortTlsMode::Require) };
    let (ports, mut reloader) = CertReloader::open(moved, 1, now()).unwrap();
    assert_eq!(ports.host_without_certificate().as_deref(), Some("10.0.0.33"));

    let authorities = cert_dir::read_authorities(&certificates.path("ca")).expect("as written");
    let node = certificates.path("node1");
    let hosts = ["10.0.0.33".to_owned()];

    let renewed = cert_dir::renew_node(&node, &authorities, WithHosts(&hosts), now()).unwrap();
    assert_eq!(renewed, [node.join("api.pem")]);
    reloader.reload_if_changed(now());
    assert_eq!(ports.host_without_certificate(), None);

    reloader.apply_settings(certificates.settings(1, PortTlsMode::Require), now());
    assert_eq!(ports.host_without_certificate().as_deref(), Some("n.example"), "the old host is gone");
}

#[test]
fn cas_are_written_once_and_outside_node_data() {
    let certificates = Certificates::new(&[1], now());
    let authorities = ClusterCas::generate("prod", None, now()).unwrap();

    let again = cert_dir::write_authorities(&certificates.path("ca"), &authorities).unwrap_err();
    assert!(matches!(again, TlsError::Exists { .. }));

    let data = certificates.path("data");
    fs::create_dir_all(data.join("state")).unwrap();
    fs::create_dir_all(data.join("log")).unwrap();
    fs::write(data.join("state/CURRENT"), "1").unwrap();
    let inside = cert_dir::write_authorities(&data.join("tls/ca"), &authorities).unwrap_err();
    assert!(inside.to_string().contains("a node's data"), "{inside}");

    for name in ["", "Prod", "a.b", "-a", "a b"] {
        assert!(ClusterCas::generate(name, None, now()).is_err(), "{name}");
    }
}

#[test]
fn domain_ca_signs_only_its_domain() {
    let authorities = ClusterCas::generate("prod", Some("example.org"), now()).unwrap();
    let sign = |hosts: [&str; 2]| authorities.sign_node(1, &hosts.map(str::to_owned), now());
    sign(["n1.example.org", "10.0.0.1"]).unwrap();
    let refused = sign(["n1.example.org", "n1.example.com"]).expect_err("another domain").to_string();
    assert!(refused.contains("restricted to one domain"), "{refused}");
}

#[test]
fn hosts_are_signed_without_port_and_scheme() {
    let authorities = ClusterCas::generate("prod", None, now()).unwrap();
    let sign = |host: &str| authorities.sign_node(1, &[host.to_owned()], now());
    for host in ["n1.example.org", "*.example.org", "n1", "10.0.0.1", "fd00::1", "[fd00::1]"] {
        sign(host).expect(host);
    }
    for host in ["n1.example.org:7401", "10.0.0.1:7401", "[fd00::1]:7401", "https://n1.example.org", "n1/", ""] {
        let refused = sign(host).expect_err(host).to_string();
        assert!(refused.contains("expected a host name or an IP address"), "{refused}");
    }
}

/// Connects two nodes and returns the result for each side.
async fn between(dials: &TlsPort, accepts: &Arc<TlsPort>) -> (io::Result<PeerStream>, io::Result<PeerStream>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();

    // A node retries without TLS if the handshake fails. A connection from this socket marks the end of the attempts.
    let sentinel = tokio::net::TcpSocket::new_v4().unwrap();
    sentinel.bind((address.ip(), 0).into()).unwrap();
    let sentinel_address = sentinel.local_addr().unwrap();

    let port = Arc::clone(accepts);
    let accepted = tokio::spawn(async move {
        let mut last = None;
        loop {
            let (socket, from) = listener.accept().await.unwrap();
            if from == sentinel_address {
                return last.expect("the node connected");
            }
            last = Some(port.accept_peer(socket).await);
        }
    });

    let mut dialed = dials.connect_peer(&address.to_string()).await;
    if let Ok(stream) = &mut dialed {
        stream.stream.write_all(&[0]).await.unwrap();
    }
    let _sentinel = sentinel.connect(address).await.unwrap();
    (dialed, accepted.await.unwrap())
}

#[tokio::test]
async fn peers_authenticate_by_certificate() {
    let fixture = Certificates::new(&[1, 2], now());
    let first = fixture.ports(1, PortTlsMode::Require);
    let second = fixture.ports(2, PortTlsMode::Require);

    let (dialed, accepted) = between(&first.peer, &second.peer).await;
    let mut dialed = dialed.unwrap();
    let mut accepted = accepted.unwrap();
    assert_eq!(dialed.facts.node, Some(2));
    assert_eq!(accepted.facts.node, Some(1));

    assert_eq!(accepted.stream.read_u8().await.unwrap(), 0);
    accepted.stream.write_all(b"x").await.unwrap();
    accepted.stream.flush().await.unwrap();
    assert_eq!(dialed.stream.read_u8().await.unwrap(), b'x');
    assert!(dialed.stream.is_idle(), "no ticket comes unasked");
    assert!(accepted.stream.is_idle(), "no ticket comes unasked");

    accepted.stream.shutdown().await.unwrap();
    dialed.stream.socket().readable().await.expect("the end arrives");
    assert!(!dialed.stream.is_idle());
}

#[tokio::test]
async fn foreign_ca_is_rejected_with_cause_on_both_sides() {
    let ours = Certificates::new(&[1], now());
    let theirs = Certificates::new(&[2], now());
    let (dialed, accepted) =
        between(&ours.ports(1, PortTlsMode::Require).peer, &theirs.ports(2, PortTlsMode::Require).peer).await;
    let dialed = dialed.unwrap_err().to_string();
    let accepted = accepted.unwrap_err().to_string();
    assert!(dialed.contains("not signed by any CA that is trusted here"), "{dialed}");
    assert!(accepted.contains("signed by a CA that it does not trust"), "{accepted}");
}

#[tokio::test]
async fn connect_with_machine_clock_past_expiry_verifies_by_agreed_time() {
    let agreed = now() - 400 * DAY_S;
    let fixture = Certificates::new(&[1, 2], agreed);
    let [first, second] =
        [1, 2].map(|id| TlsPorts::open(&fixture.settings(id, PortTlsMode::Require), id, agreed).unwrap());
    let clock = crate::clock::Clock::manual(agreed * 1_000);
    first.agreed_time.set_clock(clock.clone());
    second.agreed_time.set_clock(clock.clone());

    let (dialed, _) = between(&first.peer, &second.peer).await;
    let error = dialed.expect_err("no time is agreed yet").to_string();
    assert!(error.contains("its certificate expired"), "{error}");

    clock.set_agreed_offset(clock.local_offset_ms());
    let (dialed, accepted) = between(&first.peer, &second.peer).await;
    assert_eq!(dialed.unwrap().facts.node, Some(2));
    assert_eq!(accepted.unwrap().facts.node, Some(1));
}

/// A client might hold a certificate from the API CA, even a certificate with a node's name.
#[tokio::test]
async fn api_certificate_is_rejected_on_peer_port() {
    let fixture = Certificates::new(&[1, 2], now());
    let authorities = cert_dir::read_authorities(&fixture.path("ca")).expect("as written");
    for host in ["n.example", "n2.peer.prod.raftq.internal"] {
        let pairs = authorities.sign_node(2, &[host.to_owned()], now()).unwrap();
        let client = fixture.path(host);
        cert_dir::write_node(&client, &pairs, &authorities).unwrap();

        let node = load(&client, "peer").unwrap();
        let names = PeerNamePattern::for_cluster("prod");
        let shown = Credentials { roots: node.roots, ..load(&client, "api").unwrap() };
        let client = Some(peer::client_config(&shown, &names, &AgreedTime::default()).unwrap());
        let port = TlsPort::new(port::PortConfig {
            mode: PortTlsMode::Require,
            client,
            names: Some(names),
            ..Default::default()
        });

        let (dialed, accepted) = between(&port, &fixture.ports(1, PortTlsMode::Require).peer).await;
        dialed.expect_err("it is refused");
        let accepted = accepted.expect_err("it is refused").to_string();
        assert!(accepted.contains("its certificate"), "{accepted}");
    }
}

#[tokio::test]
async fn tls_modes_interoperate_for_rolling_migration() {
    let certificates = Certificates::new(&[1, 2], now());
    for (dials, accepts, expect) in [
        (PortTlsMode::Off, PortTlsMode::Optional, Some(false)),
        (PortTlsMode::Optional, PortTlsMode::Optional, Some(true)),
        (PortTlsMode::Optional, PortTlsMode::Require, Some(true)),
        (PortTlsMode::Require, PortTlsMode::Optional, Some(true)),
        (PortTlsMode::Off, PortTlsMode::Require, None),
    ] {
        let one = certificates.ports(1, dials);
        let two = certificates.ports(2, accepts);

        let (dialed, accepted) = between(&one.peer, &two.peer).await;

        let accepted = accepted.expect("it is answered, if only by a refusal");
        let is_secure = accepted.stream.is_tls();
        let outcome = accepted.facts.refusal.is_none().then_some(is_secure);
        assert_eq!(outcome, expect, "{dials:?} to {accepts:?}");
        assert_eq!(dialed.unwrap().stream.is_tls(), is_secure);
    }
}

#[tokio::test]
async fn empty_connection_is_not_counted_as_plaintext_peer() {
    let port = Certificates::new(&[1], now()).ports(1, PortTlsMode::Optional).peer;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    drop(tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
    let (socket, _) = listener.accept().await.unwrap();
    port.accept_peer(socket).await.expect_err("it has ended");
    assert!(port.recent_plaintext_addresses(Duration::from_secs(60)).is_empty());
}

#[test]
fn reload_uses_new_files_once_they_match() {
    let certificates = Certificates::new(&[1], now() - DAY_S);
    let other = Certificates::new(&[1], now());
    let (ports, mut reloader) = CertReloader::open(certificates.settings(1, PortTlsMode::Require), 1, now()).unwrap();
    let in_use = || ports.certificates();
    let before = in_use();
    let key = certificates.path("node1/peer.key");
    let own_key = fs::read(&key).expect("the file exists");

    // A partial copy that later completes.
    fs::copy(other.path("node1/peer.key"), &key).unwrap();
    reloader.reload_if_changed(now());
    assert!(!ports.has_reload_failed(), "it may still come to its end");
    for file in ["peer.pem", "peer-ca.pem"] {
        fs::copy(other.path("node1").join(file), certificates.path("node1").join(file)).unwrap();
    }
    reloader.reload_if_changed(now());
    assert!(!ports.has_reload_failed());
    assert_ne!(in_use(), before);

    // A partial copy that never completes.
    let before = in_use();
    fs::write(&key, own_key).unwrap();
    (0..3).for_each(|_| reloader.reload_if_changed(now()));
    assert!(ports.has_reload_failed());
    assert!(in_use() == before, "the old set stays");
    fs::copy(other.path("node1/peer.key"), &key).unwrap();
    reloader.reload_if_changed(now());
    assert!(!ports.has_reload_failed());
}

#[test]
fn invalid_files_never_replace_valid_files() {
    let fixture = Certificates::new(&[1, 2], now());
    let authorities = cert_dir::read_authorities(&fixture.path("ca")).expect("as written");
    let old = authorities.sign_node(1, &["n.example".to_owned()], now() - 400 * DAY_S).unwrap();
    cert_dir::write_node(&fixture.path("old"), &old, &authorities).unwrap();
    let (ports, mut reloader) = CertReloader::open(fixture.settings(1, PortTlsMode::Require), 1, now()).unwrap();

    let certificate = fixture.path("node1");
    let read = |name: &str| fs::read(fixture.path(name)).expect("the file exists");
    let half = |name: &str| read(name)[..100].to_owned();
    for (fault, files) in [
        ("half a key", vec![("peer.key", half("node1/peer.key"))]),
        ("half a certificate", vec![("api.pem", half("node1/api.pem"))]),
        ("an ended pair", vec![("peer.pem", read("old/peer.pem")), ("peer.key", read("old/peer.key"))]),
        ("a swapped pair", vec![("api.pem", read("node1/api.key")), ("api.key", read("node1/api.pem"))]),
        ("another node's pair", vec![("peer.pem", read("node2/peer.pem")), ("peer.key", read("node2/peer.key"))]),
    ] {
        let before = ports.peer.config();
        let good: Vec<_> = files.iter().map(|(name, _)| (*name, read(&format!("node1/{name}")))).collect();
        files.iter().for_each(|(name, bytes)| fs::write(certificate.join(name), bytes).unwrap());
        (0..3).for_each(|_| reloader.reload_if_changed(now()));
        assert!(ports.has_reload_failed(), "{fault}");
        assert!(Arc::ptr_eq(&before, &ports.peer.config()), "{fault}: the old set stays");

        good.iter().for_each(|(name, bytes)| fs::write(certificate.join(name), bytes).unwrap());
        reloader.reload_if_changed(now());
        assert!(!ports.has_reload_failed(), "{fault} is mended");
    }
}

#[test]
fn reloaded_settings_update_ports() {
    let certificates = Certificates::new(&[1], now());
    let (ports, mut reloader) = CertReloader::open(certificates.settings(1, PortTlsMode::Optional), 1, now()).unwrap();
    let plain = PeerIdentity::plain(&ports.peer.config());
    assert!(ports.peer.is_current(&plain));

    reloader.apply_settings(certificates.settings(1, PortTlsMode::Require), now());
    assert!(ports.requires_tls());
    assert!(!ports.peer.is_current(&plain), "plain connections are replaced");

    fs::remove_file(certificates.path("node1/api.pem")).unwrap();
    reloader.apply_settings(certificates.settings(1, PortTlsMode::Optional), now());
    assert!(ports.requires_tls(), "nothing has changed");
    assert!(ports.has_reload_failed());
}

#[test]
fn rejected_settings_keep_reload_failed() {
    let certificates = Certificates::new(&[1], now());
    let other = Certificates::new(&[2], now());
    let (ports, mut reloader) = CertReloader::open(certificates.settings(1, PortTlsMode::Require), 1, now()).unwrap();
    reloader.apply_settings(other.settings(2, PortTlsMode::Require), now());
    assert!(ports.has_reload_failed(), "they are of another node");
    reloader.reload_if_changed(now());
    assert!(ports.has_reload_failed(), "no file of the old settings has changed");
}

#[tokio::test]
async fn removing_ca_notifies_its_connections() {
    let certificates = Certificates::new(&[1], now());
    let other = Certificates::new(&[1], now());
    let (ports, mut reloader) = CertReloader::open(certificates.settings(1, PortTlsMode::Require), 1, now()).unwrap();
    let (dialed, accepted) = between(&certificates.ports(1, PortTlsMode::Require).peer, &ports.peer).await;
    let _open = dialed.unwrap();
    let accepted = accepted.unwrap();
    let mut changes = ports.peer.watch_config();

    reloader.apply_settings(other.settings(1, PortTlsMode::Require), now());

    // No notification follows the last change, so the change must be visible when it is announced.
    while ports.peer.is_current(&accepted.facts) {
        changes.changed().await.expect("the port lives");
    }
}

#[test]
fn peer_certificate_requires_client_auth_usage() {
    let certificates = Certificates::new(&[1], now());
    let peer = load(&certificates.path("node1"), "peer").unwrap();
    peer::check_client_use(&peer, now()).expect("it has both uses");
    let api = load(&certificates.path("node1"), "api").unwrap();
    let error = peer::check_client_use(&api, now()).expect_err("it is for servers only");
    assert!(error.contains("clientAuth"), "{error}");
}

#[test]
fn one_day_certificate_warns_only_in_last_third() {
    let hour = 3_600;
    let ends_soon = |life: u64, left: u64| {
        ActiveCertificate { purpose: "api", ends: 1_000 * hour, lifetime_s: life }.expires_soon((1_000 - left) * hour)
    };
    assert_eq!([(24, 9), (24, 7)].map(|(life, left)| ends_soon(life * hour, left)), [false, true]);
    assert_eq!([31, 29].map(|days| ends_soon(365 * 24 * hour, days * 24)), [false, true]);
}
