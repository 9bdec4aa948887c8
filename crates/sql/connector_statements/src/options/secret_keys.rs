//! The keys that encrypt stored secrets, and the files that hold them (docs/formats/data-dir.md).
//!
//! A cluster usually has one key. It has several after a restore, or while an operator replaces one. The first key
//! encrypts, and each encrypted value names the key that decrypts it.
//!
//! The files are read at each use. So the node and its SQL process agree, and a new file needs no restart.
//!
//! Invariant: the server never removes a key, and never writes to the file of the operator.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{fs, io};

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::hmac;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use daybook_world::{durable_copies, read_durable, write_durably};

const KEY_BYTES: usize = 32;
const ID_BYTES: usize = 8;
const TRANSFER_PURPOSE: &str = "keys for another member";

/// Keeps one addition of keys from undoing another. Only the node process adds keys.
static ADDING: Mutex<()> = Mutex::new(());

/// Where the keys of this node are. `Default` has no key, so it refuses to store a secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecretKeys {
    /// `secrets.key_file`
    pub configured_file: Option<PathBuf>,
    /// In the data directory. It has the keys that this node has created, or has received from other members.
    pub own_file: Option<PathBuf>,
}

/// A key for AES-256-GCM. It does not implement `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretKey([u8; KEY_BYTES]);

impl SecretKeys {
    /// All keys that can be read now, beginning with the one that encrypts.
    pub fn all(&self) -> Vec<SecretKey> {
        let configured = self.configured_file.as_deref().map(read_lossy).unwrap_or_default();
        parse_keys(&format!("{configured}\n{}", self.own_text()))
    }

    /// Fails if the operator has named a file that is missing, or is not a list of keys.
    pub fn check_configured_file(&self) -> io::Result<()> {
        let Some(path) = &self.configured_file else { return Ok(()) };
        let text = fs::read_to_string(path)?;

        let mut lines = text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')).peekable();
        if lines.peek().is_none() || lines.any(|line| SecretKey::parse(line).is_none()) {
            return Err(io::Error::other(format!("it must have one key on each line, as {KEY_BYTES} bytes in base64")));
        }
        Ok(())
    }

    /// Creates a key, unless this node has one or the operator provides them.
    pub fn create_first(&self) -> io::Result<()> {
        if self.configured_file.is_some() || !self.all().is_empty() {
            return Ok(());
        }

        let mut bytes = [0; KEY_BYTES];
        aws_lc_rs::rand::fill(&mut bytes).map_err(|_| io::Error::other("the system has no random numbers"))?;
        self.add(&[SecretKey(bytes)])
    }

    /// Adds keys to the node's own file durably. Also rewrites a copy of that file that lacks a key of the other copy.
    pub fn add(&self, new: &[SecretKey]) -> io::Result<()> {
        let _adding = ADDING.lock();
        let path = self.own_file.as_deref().ok_or_else(|| io::Error::other("this node has no data directory"))?;

        let mut copies = Vec::new();
        for copy in durable_copies(path) {
            // A file that cannot be read at the moment can have other keys, so it must not be replaced.
            let bytes = if copy.try_exists()? { fs::read(&copy)? } else { Vec::new() };
            copies.push(String::from_utf8_lossy(&bytes).into_owned());
        }

        let keys = parse_keys(&[self.own_text(), copies.join("\n"), written_keys(new)].join("\n"));
        if copies.iter().all(|copy| parse_keys(copy) == keys) {
            return Ok(());
        }
        write_durably(path.parent().unwrap_or(Path::new(".")), path, &written_keys(&keys), 0o600)
    }

    /// All keys, for another member. They are encrypted with the cluster's secret, because the member port can be
    /// without TLS.
    pub fn export(&self, cluster_secret: &str) -> Option<String> {
        SecretKey::for_transfer(cluster_secret).encrypt(&written_keys(&self.all()), TRANSFER_PURPOSE)
    }

    /// The reverse of [`Self::export`].
    pub fn import(exported: &str, cluster_secret: &str) -> Option<Vec<SecretKey>> {
        Some(parse_keys(&SecretKey::for_transfer(cluster_secret).decrypt(exported, TRANSFER_PURPOSE)?))
    }

    /// Whether `path` leads to a file with keys.
    pub(crate) fn are_in(&self, path: &Path) -> bool {
        let Ok(path) = path.canonicalize() else { return false };
        let mut files = self.configured_file.iter().chain(&self.own_file).flat_map(|file| durable_copies(file));
        files.any(|file| file.canonicalize().is_ok_and(|file| file == path))
    }

    /// Both copies count, because an operator can have replaced one with the file of another server. The text with a valid
    /// checksum comes first, so that a damaged key does not encrypt.
    fn own_text(&self) -> String {
        let Some(path) = &self.own_file else { return String::new() };
        let [first, second] = durable_copies(path).map(|copy| read_lossy(&copy));
        [read_durable(path).unwrap_or_default(), first, second].join("\n")
    }
}

impl SecretKey {
    /// Identifies the key without revealing it.
    pub fn id(&self) -> String {
        let hash = derive(&self.0, "key id");
        Vec::from_iter(hash[..ID_BYTES].iter().map(|byte| format!("{byte:02x}"))).concat()
    }

    /// Returns a random nonce, the ciphertext and its tag, in base64. Only the same `context` decrypts it.
    pub(crate) fn encrypt(&self, text: &str, context: &str) -> Option<String> {
        let mut data = text.as_bytes().to_vec();
        let nonce = self.cipher()?.seal_in_place_append_tag(Aad::from(context.as_bytes()), &mut data).ok()?;
        let nonce: &[u8; NONCE_LEN] = nonce.as_ref();
        Some(BASE64_STANDARD.encode([nonce.as_slice(), data.as_slice()].concat()))
    }

    pub(crate) fn decrypt(&self, encrypted: &str, context: &str) -> Option<String> {
        let mut bytes = BASE64_STANDARD.decode(encrypted).ok()?;
        let (nonce, data) = bytes.split_at_mut_checked(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let text = self.cipher()?.open_in_place(nonce, Aad::from(context.as_bytes()), data).ok()?;
        String::from_utf8(text.to_vec()).ok()
    }

    fn cipher(&self) -> Option<RandomizedNonceKey> {
        RandomizedNonceKey::new(&AES_256_GCM, &derive(&self.0, "encryption")).ok()
    }

    fn for_transfer(cluster_secret: &str) -> Self {
        Self(derive(cluster_secret.as_bytes(), TRANSFER_PURPOSE))
    }

    fn parse(line: &str) -> Option<Self> {
        Some(Self(BASE64_STANDARD.decode(line.trim()).ok()?.try_into().ok()?))
    }
}

fn derive(secret: &[u8], purpose: &str) -> [u8; KEY_BYTES] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), purpose.as_bytes());
    tag.as_ref().try_into().expect("SHA-256 has as many bytes as a key")
}

/// The distinct keys in their order. Other lines are ignored.
fn parse_keys(text: &str) -> Vec<SecretKey> {
    let mut keys = Vec::new();
    for key in text.lines().filter_map(SecretKey::parse) {
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    keys
}

fn written_keys(keys: &[SecretKey]) -> String {
    let written = |key: &SecretKey| format!("# key {}\n{}\n", key.id(), BASE64_STANDARD.encode(key.0));
    Vec::from_iter(keys.iter().map(written)).concat()
}

/// A file that cannot be read counts as empty. Its keys are reported as missing where they are needed.
fn read_lossy(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}
