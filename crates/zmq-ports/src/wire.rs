//! Messages between clients, broker and workers of the lab's ZeroMQ protocol. Frames are listed as a ROUTER receives
//! them, after the routing id of the sender.
//!
//! ```text
//!   client ── tags…, '', text[, class] ──▶ broker ──▶ client: tags…, '', reply
//!   worker ── tags…, '', '', class ──────▶ broker ──▶ worker: tags…, '', client, '', text
//!          ── tags…, '', client, '', reply[, class] ▶
//! ```
//! The class is always the last frame. The basic form has none: a worker registers with three empty frames, and the
//! class is empty for workers and clients.

use bytes::Bytes;

use protocol::limits::LAB_ENVELOPE_BYTES;

/// A request of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabRequest {
    /// All frames up to and including the first empty one. They are returned unchanged before the reply.
    pub(crate) envelope: Vec<Bytes>,
    /// The text of the job.
    pub(crate) text: Bytes,
    /// The class. Empty in the basic form.
    pub(crate) class: Bytes,
}

/// The frames of a client are not a valid request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LabRequestError {
    /// There is no empty frame. An answer is impossible.
    NoEnvelope,
    /// The envelope is too large to be kept until the job has ended.
    TooLarge {
        /// The envelope for the answer.
        envelope: Vec<Bytes>,
    },
    /// There is no frame after the envelope, or more than two. An answer is possible.
    Frames {
        /// The envelope for the answer.
        envelope: Vec<Bytes>,
    },
}

/// Parses a client's request, without its routing id.
///
/// # Errors
/// [`LabRequestError`], with the envelope if an answer is possible.
pub(crate) fn parse_request(frames: &[Bytes]) -> Result<LabRequest, LabRequestError> {
    let (envelope, body) = split_envelope(frames)?;
    let envelope = envelope.to_vec();
    match body {
        [text] => Ok(LabRequest { envelope, text: text.clone(), class: Bytes::new() }),
        [text, class] => Ok(LabRequest { envelope, text: text.clone(), class: class.clone() }),
        _ => Err(LabRequestError::Frames { envelope }),
    }
}

/// Splits a message after its first empty frame.
pub(crate) fn split_envelope(frames: &[Bytes]) -> Result<(&[Bytes], &[Bytes]), LabRequestError> {
    let empty = frames.iter().position(Bytes::is_empty).ok_or(LabRequestError::NoEnvelope)?;
    let (envelope, body) = frames.split_at(empty + 1);
    if envelope.iter().map(Bytes::len).sum::<usize>() > LAB_ENVELOPE_BYTES {
        return Err(LabRequestError::TooLarge { envelope: envelope.to_vec() });
    }
    Ok((envelope, body))
}

/// Creates a reply, without the client's routing id.
pub(crate) fn reply_frames(envelope: Vec<Bytes>, text: Bytes) -> Vec<Bytes> {
    let mut frames = envelope;
    frames.push(text);
    frames
}

/// A message of a worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LabWorkerMessage {
    /// The worker is connected and free.
    Registration {
        /// The class that it serves.
        class: Bytes,
    },
    /// The worker has finished its job and is free.
    Result {
        /// The client that the worker names: the frame that it got with the job.
        client: Bytes,
        /// The result.
        text: Bytes,
        /// The class that it serves. Empty in the basic form.
        class: Bytes,
    },
}

/// Parses a worker's message, without its routing id. Returns the frames before the first empty one too. `None` if it is invalid.
pub(crate) fn parse_worker_message(frames: &[Bytes]) -> Option<(Vec<Bytes>, LabWorkerMessage)> {
    let (envelope, body) = split_envelope(frames).ok()?;
    Some((envelope.split_last()?.1.to_vec(), parse_worker_body(body)?))
}

fn parse_worker_body(body: &[Bytes]) -> Option<LabWorkerMessage> {
    match body {
        [empty, class] if empty.is_empty() => Some(LabWorkerMessage::Registration { class: class.clone() }),
        [client, empty, text] if client.is_empty() && empty.is_empty() && text.is_empty() => {
            Some(LabWorkerMessage::Registration { class: Bytes::new() })
        }
        [client, empty, text, class @ ..] if empty.is_empty() && !client.is_empty() && class.len() <= 1 => {
            let class = class.first().cloned().unwrap_or_default();
            Some(LabWorkerMessage::Result { client: client.clone(), text: text.clone(), class })
        }
        _ => None,
    }
}

/// Creates the message that gives a worker a job, without its routing id. The worker returns `client` with the result.
pub(crate) fn job_frames(tags: &[Bytes], client: Bytes, text: Bytes) -> Vec<Bytes> {
    tags.iter().cloned().chain([Bytes::new(), client, Bytes::new(), text]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frames(texts: &[&'static str]) -> Vec<Bytes> {
        texts.iter().map(|text| Bytes::from_static(text.as_bytes())).collect()
    }

    #[test]
    fn a_request_may_have_tags_before_and_a_class_after_its_text() {
        let plain = parse_request(&frames(&["", "Hello", "B"])).unwrap();
        assert_eq!((plain.envelope.len(), &plain.text[..], &plain.class[..]), (1, &b"Hello"[..], &b"B"[..]));
        let tagged = parse_request(&frames(&["7", "x", "", "Hello", "length"])).unwrap();
        assert_eq!(reply_frames(tagged.envelope, "Done!".into()), frames(&["7", "x", "", "Done!"]));
        assert_eq!(parse_request(&frames(&["", "Hola"])).unwrap().class, Bytes::new());
        assert_eq!(parse_request(&frames(&["", "", ""])).unwrap().text, Bytes::new());
    }

    #[test]
    fn what_is_no_request_is_told_apart_from_what_can_be_answered() {
        assert_eq!(parse_request(&frames(&["Hello", "B"])), Err(LabRequestError::NoEnvelope));
        assert_eq!(parse_request(&[]), Err(LabRequestError::NoEnvelope));
        assert_eq!(
            parse_request(&frames(&["t", ""])),
            Err(LabRequestError::Frames { envelope: frames(&["t", ""]) })
        );
        assert_eq!(
            parse_request(&frames(&["", "a", "b", "c"])),
            Err(LabRequestError::Frames { envelope: frames(&[""]) })
        );
        let long = [Bytes::from(vec![b'x'; LAB_ENVELOPE_BYTES + 1]), Bytes::new(), Bytes::new()];
        assert_eq!(parse_request(&long), Err(LabRequestError::TooLarge { envelope: long[..2].to_vec() }));
    }

    #[test]
    fn registrations_and_results_are_told_apart_in_both_forms() {
        assert_eq!(parse_worker_message(&frames(&["7", "", "", "B"])).unwrap().0, frames(&["7"]));
        let parse_worker_message = |frames: &[Bytes]| Some(parse_worker_message(frames)?.1);
        let registers = |class: &'static str| Some(LabWorkerMessage::Registration { class: class.into() });
        let returns = |class: &'static str| {
            Some(LabWorkerMessage::Result { client: "C_a".into(), text: "Done!".into(), class: class.into() })
        };
        assert_eq!(parse_worker_message(&frames(&["", "", "B"])), registers("B"));
        assert_eq!(parse_worker_message(&frames(&["", "", ""])), registers(""));
        assert_eq!(parse_worker_message(&frames(&["", "", "", ""])), registers(""));
        assert_eq!(parse_worker_message(&frames(&["", "C_a", "", "Done!", "B"])), returns("B"));
        assert_eq!(parse_worker_message(&frames(&["", "C_a", "", "Done!"])), returns(""));
        let nothing: [&[&str]; 6] = [
            &[],
            &[""],
            &["", "C_a"],
            &["x", "", "B"],
            &["", "", "", "text"],
            &["", "C_a", "", "Done!", "B", "more"],
        ];
        assert!(nothing.iter().all(|texts| parse_worker_message(&frames(texts)).is_none()));
    }
}
