//! Creates a certificate authority, and certificates for a node and its clients. `daybook cert dev` and the tests use
//! this, so that trying TLS needs no other tool. It is not meant for production.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use daybook_net::{Pem, TlsError};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use x509_cert::Certificate;
use x509_cert::der::Decode;

use super::UserRules;

const CA_NAME: &str = "Daybook development CA";
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const DAY: Duration = Duration::from_secs(86_400);
const CA_DAYS: u32 = 3650;
/// macOS refuses server certificates that are valid for more than 825 days.
const CERTIFICATE_DAYS: u32 = 730;

/// Writes `ca`, `node` and `client-USER`, each as `.crt` and `.key`, and returns the paths that were written.
///
/// The node's certificate is valid for `hosts` and for the loopback names, as a server and as a client. A later call keeps
/// the CA, and also keeps the node's certificate if it only names users. Fails for a directory with files of another CA.
pub fn write_dev_certificates(directory: &Path, hosts: &[String], users: &[String]) -> Result<Vec<PathBuf>, TlsError> {
    let failed = |error: rcgen::Error| TlsError::file(directory, error);
    if let Some(user) = users.iter().find(|user| user.is_empty() || user.contains('/')) {
        return Err(TlsError::file(directory, format!("the user name {user:?} cannot be part of a file name")));
    }
    fs::create_dir_all(directory).map_err(|error| TlsError::file(directory, error))?;
    let existing = existing_ca_key(directory)?;
    let is_new = existing.is_none();
    let mut ca = parameters(CA_NAME, Vec::new(), CA_DAYS).map_err(failed)?;
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let ca_key = existing.map_or_else(KeyPair::generate, Ok).map_err(failed)?;

    let mut files = Vec::new();
    let mut add = |stem: &str, certificate: rcgen::Certificate, key: &KeyPair| {
        files.push((directory.join(format!("{stem}.crt")), certificate.pem(), 0o644));
        files.push((directory.join(format!("{stem}.key")), key.serialize_pem(), 0o600));
    };
    if is_new {
        add("ca", ca.self_signed(&ca_key).map_err(failed)?, &ca_key);
    }
    let issuer = Issuer::new(ca, ca_key);
    let node = (is_new || !hosts.is_empty() || users.is_empty()).then(|| {
        let hosts = LOCAL_HOSTS.map(str::to_owned).into_iter().chain(hosts.iter().cloned()).collect();
        ("node".to_owned(), "daybook-node", hosts, vec![ServerAuth, ClientAuth])
    });
    let clients = users.iter().map(|user| (format!("client-{user}"), user.as_str(), Vec::new(), vec![ClientAuth]));
    for (stem, name, hosts, purposes) in node.into_iter().chain(clients) {
        let mut leaf = parameters(name, hosts, CERTIFICATE_DAYS).map_err(failed)?;
        leaf.extended_key_usages = purposes;
        let key = KeyPair::generate().map_err(failed)?;
        add(&stem, leaf.signed_by(&key, &issuer).map_err(failed)?, &key);
    }

    if let Some((path, ..)) = files.iter().find(|(path, ..)| is_new && path.exists()) {
        return Err(TlsError::file(path, "the file already exists; use another directory"));
    }
    let write = |(path, text, mode): (PathBuf, String, u32)| {
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&path);
        file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(|error| TlsError::file(&path, error))?;
        Ok(path)
    };
    files.into_iter().map(write).collect()
}

fn existing_ca_key(directory: &Path) -> Result<Option<KeyPair>, TlsError> {
    let path = directory.join("ca.crt");
    let key = directory.join("ca.key");
    if !path.exists() {
        return Ok(None);
    }
    let ca = Certificate::from_der(&Pem::read(&path)?.certificates()?[0]).ok();
    if ca.and_then(|ca| UserRules::default().user_of(ca.tbs_certificate().subject())).as_deref() != Some(CA_NAME) {
        return Err(TlsError::file(&path, "it is not a development CA; use another directory"));
    }
    let text = fs::read_to_string(&key).map_err(|error| TlsError::file(&key, error))?;
    KeyPair::from_pem(&text).map(Some).map_err(|error| TlsError::file(&key, error))
}

fn parameters(name: &str, hosts: Vec<String>, days: u32) -> Result<CertificateParams, rcgen::Error> {
    let now = rcgen::date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap_or_default();
    let mut parameters = CertificateParams::new(hosts)?;
    parameters.distinguished_name.push(DnType::CommonName, name);
    // The clock of another machine may be behind.
    parameters.not_before = now - DAY;
    parameters.not_after = now + DAY * days;
    parameters.is_ca = IsCa::ExplicitNoCa;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.use_authority_key_identifier_extension = true;
    Ok(parameters)
}
