//! TLS connections that verify less of the server's certificate than usual, for a user who has asked for that.
//!
//! PostgreSQL's `sslmode`, for example, can check the issuer but not the host name, or only encrypt. The library rustls
//! has no such options, so this file implements its verifier for those two cases.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, SignatureScheme};

use crate::provider;

#[derive(Debug)]
pub(crate) enum PartialVerification {
    /// The certificates of some hosted databases do not have the address of the server.
    AllButName(Arc<WebPkiServerVerifier>),
    /// The signature of the handshake is not checked either. It proves nothing if any certificate is accepted, and the
    /// check would refuse certificates of X.509 version 1.
    Nothing,
}

impl ServerCertVerifier for PartialVerification {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Self::AllButName(verifier) = self else { return Ok(ServerCertVerified::assertion()) };

        // The name is checked last, so this error means that everything else is valid.
        match verifier.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            other => other,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self {
            Self::AllButName(verifier) => verifier.verify_tls12_signature(message, certificate, signature),
            Self::Nothing => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self {
            Self::AllButName(verifier) => verifier.verify_tls13_signature(message, certificate, signature),
            Self::Nothing => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}
