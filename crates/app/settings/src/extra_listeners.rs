//! Parses and prints the setting `kafka.extra_listeners`, which opens further ports for Kafka's protocol.
//!
//! A Kafka server tells its clients at which address to connect, and clients in different networks need different
//! addresses. For example, `host=0.0.0.0:19092@127.0.0.1:9092` listens on port 19092 in a container, and tells the
//! clients of that port to use `127.0.0.1:9092`.

use crate::value::{Address, SettingValue};

const LISTENERS_MAX: usize = 8;
const LISTENER_BYTES_MAX: usize = 600;

/// A further Kafka listener, written as `NAME=LISTEN` or `NAME=LISTEN@ADVERTISED`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExtraListener {
    /// Its clients are directed to the listeners of the other members that have the same name.
    pub name: String,
    pub listen: Address,
    pub advertised: Option<Address>,
}

impl SettingValue for Vec<ExtraListener> {
    fn read(text: &str) -> Option<Self> {
        let mut listeners = Self::new();
        for item in text.split_terminator(',') {
            let listener = ExtraListener::read(item.trim())?;
            if listeners.len() == LISTENERS_MAX || listeners.iter().any(|earlier| earlier.name == listener.name) {
                return None;
            }
            listeners.push(listener);
        }
        Some(listeners)
    }

    fn print(&self) -> String {
        let print = |ExtraListener { name, listen, advertised }: &ExtraListener| match advertised {
            Some(advertised) => format!("{name}={listen}@{advertised}"),
            None => format!("{name}={listen}"),
        };
        self.iter().map(print).collect::<Vec<_>>().join(",")
    }

    fn accepted() -> String {
        format!(
            "up to {LISTENERS_MAX} of NAME=LISTEN or NAME=LISTEN@ADVERTISED with different names, separated by commas, \
             such as host=0.0.0.0:19092@127.0.0.1:9092"
        )
    }
}

impl ExtraListener {
    fn read(text: &str) -> Option<Self> {
        let (name, addresses) = text.split_once('=').filter(|_| text.len() <= LISTENER_BYTES_MAX)?;
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_')) {
            return None;
        }

        let (listen, advertised) = addresses.split_once('@').unwrap_or((addresses, ""));
        let advertised = Option::<Address>::read(advertised)?;
        if advertised.as_ref().is_some_and(Address::is_wildcard) {
            return None;
        }
        Some(Self { name: name.to_owned(), listen: Address::read(listen)?, advertised })
    }
}
