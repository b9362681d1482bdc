//! Encrypted connections.

use super::support::Server;
use super::support::server::free_port;
use super::{KEY, WAIT, release};
use redis::TlsCertificates;
use redis_lock_client::Client;
use std::path::Path;
use std::process::Command;

/// Creates a self-signed certificate for localhost.
fn create_certificate(directory: &Path) {
    let mut openssl = Command::new("openssl");
    openssl.args(["req", "-x509", "-nodes", "-newkey", "rsa:2048", "-days", "1"]);
    openssl.args(["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost"]);
    openssl.args(["-addext", "basicConstraints=critical,CA:FALSE"]);
    openssl.args(["-keyout", "key.pem", "-out", "certificate.pem"]).current_dir(directory);
    assert!(openssl.output().expect("the program openssl").status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_works_over_tls() {
    let directory = tempfile::tempdir().expect("a directory");
    create_certificate(directory.path());
    let path = |name| directory.path().join(name);
    let port = free_port();
    let settings = [
        format!("tls-port {port}"),
        format!("tls-cert-file {}", path("certificate.pem").display()),
        format!("tls-key-file {}", path("key.pem").display()),
        "tls-auth-clients no".to_owned(),
    ];
    let server = Server::with(&settings.each_ref().map(String::as_str));
    let root_cert = std::fs::read(path("certificate.pem")).expect("our own file");
    let certificates = TlsCertificates { client_tls: None, root_cert: Some(root_cert) };
    let address = format!("rediss://localhost:{port}/");
    let _ = Client::open(address.as_str()).expect("an address");
    let redis = redis::Client::build_with_tls(address, certificates).expect("an address");
    let client = Client::open(redis.get_connection_info().clone()).expect("an address");
    let guard = client.lock(KEY).wait(WAIT).acquire().await.expect("a free lock");
    assert!(server.client().is_live(KEY, guard.token().get()));
    release(guard).await;
}
