//! Parses KurrentDB's connection strings, such as `kurrentdb://user:password@host:2113?tls=false`, for the source that
//! imports its events.
//!
//! Errors do not quote the string, because it can contain a password.

use daybook_connector_api::source::CaptureError;
use percent_encoding::percent_decode_str;

const DEFAULT_PORT: u16 = 2113;

pub(crate) struct Address {
    pub hosts: Vec<(String, u16)>,
    pub user: Option<String>,
    pub password: String,
    pub has_tls: bool,
}

impl Address {
    pub fn parse(text: &str) -> Result<Self, CaptureError> {
        let (scheme, rest) = text.trim_ascii().split_once("://").unwrap_or_default();
        if !["kurrentdb", "kurrent", "kdb", "esdb"].contains(&scheme.trim_end_matches("+discover")) {
            return Err(invalid("does not begin with kurrentdb:// or esdb://"));
        }

        let (credentials, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        let (hosts, parameters) = rest.split_once('?').unwrap_or((rest, ""));

        let mut has_tls = true;
        for parameter in parameters.to_ascii_lowercase().split('&') {
            match parameter.split_once('=').unwrap_or_default() {
                ("tls", value) => has_tls = value.parse().map_err(|_| invalid("needs tls=true or tls=false"))?,
                ("tlsverifycert", "false") | ("tlscafile" | "usercertfile" | "userkeyfile", _) => {
                    return Err(invalid("cannot name files or turn off verification")
                        .remedy("Use the options tls_ca, tls_certificate, tls_key and tls_verify."));
                }
                // The others tune the clients of applications.
                _ => {}
            }
        }

        let hosts: Option<_> = hosts.trim_end_matches('/').split(',').map(host_and_port).collect();
        let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        Ok(Self {
            hosts: hosts.ok_or_else(|| invalid("has an invalid host or port"))?,
            user: (!user.is_empty()).then(|| decoded(user)),
            password: decoded(password),
            has_tls,
        })
    }
}

fn host_and_port(text: &str) -> Option<(String, u16)> {
    let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (text, DEFAULT_PORT),
    };
    (!host.is_empty()).then(|| (host.to_owned(), port))
}

fn invalid(cause: &str) -> CaptureError {
    CaptureError::new(format!("the option connection {cause}"))
        .remedy("Write it like 'kurrentdb://user@host1:2113,host2:2113?tls=true'.")
}
