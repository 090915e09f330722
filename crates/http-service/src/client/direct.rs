//! Requests whose caller chooses the server, because their bodies are streams and cannot simply be sent again.

use reqwest::{Method, RequestBuilder, Response, Url, header};

use super::{ApiClient, ApiError, problem_of, root_cause};

impl ApiClient {
    /// All servers, beginning with the one that answered last.
    #[must_use]
    pub fn servers(&self) -> Vec<Url> {
        let first = self.servers.iter().position(|server| server == self.server()).unwrap_or(0);
        [&self.servers[first..], &self.servers[..first]].concat()
    }

    /// A request with the token, and without a time limit.
    pub fn request_to(&self, server: &Url, method: Method, path: &str) -> RequestBuilder {
        let request = self.http.request(method, format!("{}{path}", server.as_str().trim_end_matches('/')));
        match self.session.as_ref().map_or_else(|| self.token.clone(), |session| session.bearer()) {
            Some(token) => request.header(header::AUTHORIZATION, token),
            None => request,
        }
    }

    /// Sends such a request once.
    ///
    /// # Errors
    /// [`ApiError`] unless the answer is a success.
    pub async fn send_once(server: &Url, request: RequestBuilder) -> Result<Response, ApiError> {
        match request.send().await {
            Ok(answer) if answer.status().is_success() => Ok(answer),
            Ok(answer) => Err(ApiError::Refused(Box::new(problem_of(answer).await))),
            Err(cause) => Err(ApiError::NoAnswer { tried: vec![(server.clone(), root_cause(&cause))] }),
        }
    }
}
