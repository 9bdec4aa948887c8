//! Builds the TLS settings for a connection to PostgreSQL, for both the source and the sink.
//!
//! [`PostgresConnection::of_options`] has already decided the `sslmode`. It has the same meaning as in libpq, and says
//! whether the server's certificate and name are verified.

use daybook_connector_api::sink::{TargetError, TargetOptions};
use daybook_connector_statements::options::PostgresConnection;
use daybook_net::{ClientTls, Pem};

pub(crate) fn client_tls(options: &TargetOptions) -> Result<ClientTls, TargetError> {
    let connection = PostgresConnection::of_options(&options.0).map_err(|error| TargetError::Invalid(error.message))?;
    let tls = options.tls()?;

    match connection.get("sslmode") {
        Some("disable" | "allow" | "prefer" | "require") => Ok(tls.without_verification()),
        Some("verify-ca") => {
            let ca = Pem::of_option("tls_ca", options.required("tls_ca")?);
            tls.accepting_any_name(&ca).map_err(TargetError::invalid)
        }
        _ => Ok(tls),
    }
}
