//! SASL exchanges for each mechanism.

use super::Seed;

pub fn seeds() -> Vec<Seed> {
    let proof = "A".repeat(43);
    [
        ("ok-plain", "PLAIN\nalice\0alice\0password"),
        ("bad-plain-as-another-user", "PLAIN\nadmin\0alice\0password"),
        ("bad-plain-four-fields", "PLAIN\n\0alice\0password\0"),
        ("ok-scram-256", &*format!("SCRAM-SHA-256\nn,,n=a=2Cb,r=nonce\nc=biws,r=$,p={proof}=")),
        ("ok-scram-512", &*format!("SCRAM-SHA-512\nn,,n=a,r=nonce,x=y\nc=biws,r=nonce$,p={proof}{proof}==")),
        ("bad-scram-nonce", "SCRAM-SHA-256\nn,,n=alice,r=nonce\nc=biws,r=nonce,p=AAAA"),
        ("bad-scram-binding", "SCRAM-SHA-256\np=tls-unique,,n=alice,r=nonce"),
        ("ok-bearer", "OAUTHBEARER\nn,a=alice,\x01host=h\x01auth=Bearer dbk_0123_4567\x01\x01"),
        ("bad-bearer-scheme", "OAUTHBEARER\nn,,\x01auth=Basic YTpi\x01\x01"),
        ("bad-mechanism", "GSSAPI\nticket"),
    ]
    .map(|(name, text): (&str, &str)| Seed::new("sasl", name, text))
    .into()
}
