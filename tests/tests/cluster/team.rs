//! A cluster with named tokens, and the people who use it.

use reqwest::{Method, RequestBuilder, header};
use serde_json::Value;
use tests::client::{answer, plain_http, problem};
use tests::process::{Node, program, without_settings};
use tests::{Cluster, Plan, eventually};

pub(crate) fn token(name: &str) -> String {
    format!(
        "the-token-in-the-tests-of-{}",
        name.bytes().map(|byte| format!("{byte:02x}")).collect::<String>()
    )
}

pub(crate) fn token_file(users: &[(&str, &str)]) -> String {
    users.iter().map(|(name, role)| format!("{name} {role} {}\n", token(name))).collect()
}

/// A replica, a worker that forwards to it, and client-web.
pub(crate) struct Team {
    pub(crate) cluster: Cluster,
    pub(crate) web: Node,
    pub(crate) file: tempfile::NamedTempFile,
}

/// One person at one process.
pub(crate) struct Visitor {
    pub(crate) http: reqwest::Client,
    pub(crate) url: String,
    pub(crate) credentials: (header::HeaderName, String),
}

impl Team {
    pub(crate) async fn start(tokens: &str) -> Self {
        Self::of(Plan::of(2), tokens).await
    }

    pub(crate) async fn of(plan: Plan, tokens: &str) -> Self {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, tokens).expect("it is written");
        let flag = format!("--token-file={}", file.path().display());
        let plan = plan.without_chaos().flag(&flag).flag("--voters=1").flag("--replicas=1");
        let mut cluster = Cluster::laid_out(plan);
        let mut web = cluster.client_web(&[&flag]);
        web.start();
        cluster.all().for_each(|k| cluster.restart(k));
        let team = Self { cluster, web, file };
        let ops = Visitor::with_token(&team.cluster.node(2).url(), "ops");
        eventually("the second node is a worker", async || {
            let (_, node) = answer(ops.request("GET", "/api/v1/nodes/self")).await.ok()?;
            answer(ops.http.get(format!("{}/readyz", team.web.url()))).await.ok()?;
            (node["replica"] == false && node["alive"] == true).then_some(())
        })
        .await;
        team
    }

    /// Runs commands as this person, in a folder of their own, and returns what they print. They must succeed.
    pub(crate) fn shell(&self, name: &str, script: &str) -> String {
        let folder = tempfile::tempdir().expect("a folder");
        std::fs::write(folder.path().join("token"), token(name)).expect("it is written");
        let mut shell = without_settings("sh");
        shell
            .args(["-ec", &format!("understudy() {{ \"$0\" \"$@\"; }}\n{script}")])
            .arg(program())
            .current_dir(&folder);
        let ended = shell
            .env("UNDERSTUDY_TOKEN_FILE", "token")
            .env("UNDERSTUDY_SERVER", self.node(2))
            .output()
            .expect("a shell");
        assert!(ended.status.success(), "{script}: {ended:?}");
        String::from_utf8(ended.stdout).expect("text")
    }

    pub(crate) fn node(&self, k: usize) -> String {
        self.cluster.node(k).url()
    }
}

impl Visitor {
    pub(crate) fn with_token(url: &str, name: &str) -> Self {
        let http =
            plain_http().no_proxy().redirect(reqwest::redirect::Policy::none()).build().expect("a client");
        Self {
            http,
            url: url.to_string(),
            credentials: (header::AUTHORIZATION, format!("Bearer {}", token(name))),
        }
    }

    pub(crate) async fn logged_in(url: &str, name: &str) -> Self {
        let visitor = Self::with_token(url, name);
        let form = visitor
            .http
            .post(format!("{url}/login"))
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let login = form.body(format!("token={}", token(name))).send().await.expect("an answer");
        let cookie =
            login.headers()[header::SET_COOKIE].to_str().expect("text").split(';').next().expect("a cookie");
        Self { credentials: (header::COOKIE, cookie.to_string()), ..visitor }
    }

    pub(crate) fn request(&self, method: &str, path: &str) -> RequestBuilder {
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        self.http
            .request(method, format!("{}{path}", self.url))
            .header(&self.credentials.0, &self.credentials.1)
    }

    pub(crate) async fn send(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let request = self.request(method, path);
        let (status, body) =
            answer(if body.is_null() { request } else { request.json(&body) }).await.expect("an answer");
        (status.as_u16(), body)
    }

    pub(crate) async fn may(&self, method: &str, path: &str, body: Value) -> Value {
        let (status, body) = self.send(method, &format!("/api/v1{path}"), body).await;
        assert!(status < 300, "{method} {path} at {}: {body}", self.url);
        body
    }

    pub(crate) async fn may_not(&self, method: &str, path: &str, body: Value) {
        let (status, body) = self.send(method, &format!("/api/v1{path}"), body).await;
        assert_eq!((status, problem(&body)), (403, "forbidden"), "{method} {path} at {}: {body}", self.url);
    }

    pub(crate) async fn page(&self, path: &str) -> String {
        let (status, page) = self.send("GET", path, Value::Null).await;
        assert_eq!(status, 200, "{path}");
        page.as_str().expect("a page").to_string()
    }

    pub(crate) async fn form(&self, path: &str, fields: &str) -> u16 {
        let request =
            self.request("POST", path).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        request.body(fields.to_string()).send().await.expect("an answer").status().as_u16()
    }
}
