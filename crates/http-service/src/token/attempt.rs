//! The token of an attempt: `attempt.JOB.NUMBER.PROOF`. Its node makes the proof with the token that it presents to other nodes, so
//! every node can check it and nothing is stored. Whether the attempt is still current is for the handler to check.

use axum::http::request::Parts;
use axum::http::{Method, header};
use protocol::AttemptRef;

use super::{NONCE_BYTES, PROOF_BYTES, Token};
use crate::problem::{Problem, ProblemKind};

/// What a request presents.
pub(crate) struct AttemptToken {
    pub(crate) attempt: AttemptRef,
    proof: [u8; NONCE_BYTES + PROOF_BYTES],
}

fn claim(attempt: AttemptRef) -> String {
    format!("attempt.{}.{}", attempt.job, attempt.attempt)
}

impl AttemptToken {
    /// The text of a new token. Without a signer nothing is proved. `None` if the system has no random numbers.
    pub(crate) fn issue(attempt: AttemptRef, signer: Option<&Token>) -> Option<String> {
        let claim = claim(attempt);
        let proof = match signer {
            Some(signer) => signer.prove(&claim)?,
            None => hex::encode([0; NONCE_BYTES + PROOF_BYTES]),
        };
        Some(format!("{claim}.{proof}"))
    }

    /// `None` if the request has no token of this form.
    pub(crate) fn of(request: &Parts) -> Option<Self> {
        let (scheme, text) = request.headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        let mut parts = text
            .trim()
            .strip_prefix("attempt.")
            .filter(|_| scheme.eq_ignore_ascii_case("Bearer"))?
            .splitn(3, '.');
        let attempt = AttemptRef { job: parts.next()?.parse().ok()?, attempt: parts.next()?.parse().ok()? };
        Some(Self { attempt, proof: hex::decode(parts.next()?).ok()?.try_into().ok()? })
    }

    pub(crate) fn is_signed_by(&self, signer: &Token) -> bool {
        signer.has_proved(&claim(self.attempt), &self.proof)
    }

    /// Refuses all but the two requests that it is for.
    pub(crate) fn refuses(&self, request: &Parts) -> Option<Problem> {
        let rest = request.uri.path().strip_prefix(&format!("/api/v1/jobs/{}", self.attempt.job));
        let is_allowed =
            matches!((&request.method, rest), (&Method::GET, Some("")) | (&Method::POST, Some("/requeue")));
        let detail = "the token of an attempt can only read and requeue its own job";
        (!is_allowed).then(|| Problem::new(ProblemKind::Forbidden, detail).not_accepted())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::role::Role;

    #[test]
    fn only_an_admin_vouches_and_only_for_one_attempt() {
        let [admin, other, reader] = [("a", Role::Admin), ("b", Role::Admin), ("c", Role::Read)]
            .map(|(text, role)| Token::new(&text.repeat(32), None, role).unwrap());
        let issued =
            |signer| AttemptToken::issue(AttemptRef { job: protocol::JobId(7), attempt: 1 }, signer).unwrap();
        let holds = |text: String, signer| {
            let request =
                axum::http::Request::get("/").header(header::AUTHORIZATION, format!("Bearer {text}"));
            AttemptToken::of(&request.body(()).unwrap().into_parts().0).unwrap().is_signed_by(signer)
        };
        assert!(holds(issued(Some(&admin)), &admin));
        assert!(!holds(issued(Some(&admin)).replace(".1.", ".2."), &admin));
        assert!(!holds(issued(Some(&other)), &admin) && !holds(issued(None), &admin));
        assert!(!holds(issued(Some(&reader)), &reader));
    }
}
