//! Settings of the AMQP bridge.

use lapin::uri::AMQPUri;
use reqwest::Url;
use system::StepError;

use super::ServiceDiscovery;
use crate::jobs::check_jobs;
use crate::limits::QUEUE_BYTES;

const URL_FORM: &str = "amqp[s]://[USER:PASSWORD@]HOST[:PORT][/VHOST]";

/// Settings of one AMQP bridge.
#[derive(Clone, Debug)]
pub struct AmqpSettings {
    pub(super) url: AMQPUri,
    pub(super) queue: String,
    pub(super) class: String,
    /// Most messages under way at once. The slots of the nodes that serve the class limit them too.
    pub(super) prefetch: usize,
    /// Queue for messages whose jobs failed for good. `None`: such messages are rejected.
    pub(super) dead_letter_queue: Option<String>,
    /// If true, the job's output is sent to the message's `reply_to` queue.
    pub(super) replies: bool,
    /// Looks up the server's address before each connection.
    pub(super) discover: Option<ServiceDiscovery>,
}

impl AmqpSettings {
    /// Settings for turning messages of `queue` on the server at `url` into jobs of `class`.
    ///
    /// # Errors
    /// [`StepError`] with the flag and its limit.
    pub fn new(url: &str, queue: &str, class: &str, prefetch: usize) -> Result<Self, StepError> {
        let url = read_url(url).map_err(|why| StepError::new(format!("url: must be {URL_FORM}"), why))?;
        check_queue("queue", queue)?;
        check_jobs(class, "prefetch", prefetch)?;
        let (queue, class) = (queue.to_string(), class.to_string());
        Ok(Self { url, queue, class, prefetch, dead_letter_queue: None, replies: false, discover: None })
    }

    /// Sends messages whose jobs failed for good to this queue.
    ///
    /// # Errors
    /// [`StepError`] if the name is empty or too long.
    pub fn with_dead_letters(self, dead_letter_queue: Option<&str>) -> Result<Self, StepError> {
        dead_letter_queue.map_or(Ok(()), |dead_letter_queue| check_queue("dead", dead_letter_queue))?;
        Ok(Self { dead_letter_queue: dead_letter_queue.map(ToString::to_string), ..self })
    }

    /// Sets whether a job's output is sent to the message's `reply_to` queue.
    #[must_use]
    pub fn with_replies(self, replies: bool) -> Self {
        Self { replies, ..self }
    }

    /// Sets where the server's address is looked up before each connection.
    #[must_use]
    pub fn with_discovery(self, discover: Option<ServiceDiscovery>) -> Self {
        Self { discover, ..self }
    }
}

fn read_url(text: &str) -> Result<AMQPUri, String> {
    let mut url: AMQPUri = text.parse()?;
    // The AMQP parser replaces an IPv6 address in brackets by localhost, so the host is parsed separately.
    let parsed = Url::parse(text).map_err(|error| error.to_string())?;
    if let Some(address) = parsed.host_str().and_then(|host| host.strip_prefix('[')?.strip_suffix(']')) {
        url.authority.host = address.to_string();
    }
    Ok(url)
}

fn check_queue(flag: &'static str, name: &str) -> Result<(), StepError> {
    match name.len() {
        1..=QUEUE_BYTES => Ok(()),
        bytes => Err(StepError::new(
            flag,
            format!("a queue's name has 1 to {QUEUE_BYTES} bytes, this has {bytes}"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use lapin::uri::AMQPScheme;

    use super::*;

    #[test]
    fn what_cannot_be_is_named_with_its_limit() {
        let create = |url: &str, queue: &str, class: &str, prefetch: usize| {
            let settings = AmqpSettings::new(url, queue, class, prefetch);
            settings.map(|settings| settings.url).map_err(|error| error.to_string())
        };
        let url = create("amqp://localhost", "q", "C", 1).unwrap();
        assert_eq!(
            (url.authority.host.as_str(), url.authority.port, url.vhost.as_str()),
            ("localhost", 5_672, "/")
        );
        let url = create("amqps://me:pw@[2001:db8::1]/%2f", "q", "C", 1).unwrap();
        assert_eq!((url.authority.host.as_str(), url.authority.port), ("2001:db8::1", 5_671));
        assert_eq!((url.scheme, url.authority.userinfo.username.as_str()), (AMQPScheme::AMQPS, "me"));
        for (given, part) in [
            (create("http://localhost", "q", "C", 1), "url: must be amqp[s]://"),
            (create("amqp://[::1", "q", "C", 1), "url: must be amqp[s]://"),
            (create("amqp://a", "", "C", 1), "queue: a queue's name has 1 to 255 bytes, this has 0"),
            (create("amqp://a", &"q".repeat(256), "C", 1), "this has 256"),
            (create("amqp://a", "q", "", 1), "class: a name has 1 to 200 bytes"),
            (create("amqp://a", "q", "C", 0), "prefetch: 1 to 1024, this is 0"),
        ] {
            let error = given.unwrap_err();
            assert!(error.contains(part), "{error}");
        }
        let settings = AmqpSettings::new("amqp://a", "q", "C", 1).unwrap();
        assert!(settings.clone().with_dead_letters(Some("")).unwrap_err().to_string().starts_with("dead: "));
        assert_eq!(settings.with_dead_letters(Some("d")).unwrap().dead_letter_queue.as_deref(), Some("d"));
    }
}
