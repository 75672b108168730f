//! A TSIG key as `nsupdate -y`, `knsupdate -y` and `keymgr -t` write it: `hmac-sha256:mesh:SECRET`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hickory_proto::rr::rdata::tsig::TsigAlgorithm;
use hickory_proto::rr::{Name, TSigner};
use mesh_core::model::problem::Problem;

/// How far the clocks of agent and server may be apart: what BIND, Knot DNS and PowerDNS use themselves.
const FUDGE_S: u16 = 300;
const FORMAT_HINT: &str = "it must contain one line ALGORITHM:NAME:SECRET, like hmac-sha256:mesh:BASE64";

/// The error never shows the secret.
pub(super) fn parse(bytes: &[u8]) -> Result<TSigner, Problem> {
    let text = std::str::from_utf8(bytes).map_err(|_| FORMAT_HINT.to_owned())?;
    let mut parts = text.trim().splitn(3, ':');
    let (Some(algorithm), Some(name), Some(secret)) = (parts.next(), parts.next(), parts.next()) else {
        return Err(FORMAT_HINT.into());
    };
    let algorithm = match algorithm.to_ascii_lowercase().as_str() {
        "hmac-sha256" => TsigAlgorithm::HmacSha256,
        "hmac-sha384" => TsigAlgorithm::HmacSha384,
        "hmac-sha512" => TsigAlgorithm::HmacSha512,
        other => {
            return Err(Problem::new(
                format!("{other} is not supported"),
                "use hmac-sha256, hmac-sha384 or hmac-sha512",
            ));
        }
    };
    let name = Name::from_ascii(name).map_err(|error| format!("{name} is not a valid key name: {error}"))?;
    let secret = STANDARD.decode(secret).map_err(|_| "the secret is not base64".to_owned())?;
    TSigner::new(secret, algorithm, name, FUDGE_S).map_err(|error| error.to_string().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_read_as_nsupdate_takes_it_and_its_secret_is_never_shown() {
        let key = parse(b"hmac-sha256:mesh.example.com:c2VjcmV0LW9mLXRoZS1rZXk=\n").expect("a key");
        assert_eq!(
            (key.signer_name().to_string().as_str(), key.key()),
            ("mesh.example.com.", &b"secret-of-the-key"[..])
        );
        for wrong in ["mesh:c2VjcmV0", "hmac-md5:mesh:c2VjcmV0", "hmac-sha256:mesh:c2VjcmV0!", ""] {
            let error = parse(wrong.as_bytes()).err().expect("no key");
            assert!(!error.to_string().contains("c2VjcmV0"), "{error}");
        }
    }
}
