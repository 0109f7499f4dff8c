//! Dispatches the messages from other nodes to the handlers that higher layers have registered.
//!
//! A call, which is a request with a response, is found by its name and its lane (class of traffic). All
//! one-way messages of a lane go to one handler. Each handler is wrapped in a closure that decodes its
//! message, so the code that reads connections deals only in bytes.

use std::{collections::HashMap, future::Future, pin::Pin, sync::Arc};

use bytes::{Bytes, BytesMut};
use embergrid_types::{
    Error, Result,
    codec::{self, Fault},
};
use parking_lot::RwLock;
use serde::de::DeserializeOwned;

use super::{
    call::{Call, frame_answer},
    hello::Peer,
    lane::Lane,
};

/// The future of a framed response.
type Answering = Pin<Box<dyn Future<Output = Bytes> + Send>>;
/// The handler of a call. It takes the caller and the encoded request.
type Answer = Arc<dyn Fn(Peer, BytesMut) -> Answering + Send + Sync>;
/// The handler of one-way messages. It fails if a message cannot be decoded.
type Receive = Arc<dyn Fn(Peer, &[u8]) -> std::result::Result<(), Fault> + Send + Sync>;

/// An encoded response with its [guard](Call::guard).
struct Guarded {
    bytes: Vec<u8>,
    _guard: Box<dyn Send>,
}

impl AsRef<[u8]> for Guarded {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Handlers of calls, by name, and one handler per lane for one-way messages.
#[derive(Default)]
pub(super) struct Handlers {
    answer: RwLock<HashMap<(&'static str, Lane), Answer>>,
    receive: [RwLock<Option<Receive>>; Lane::ALL.len()],
}

impl Handlers {
    /// Registers the handler of a call.
    pub(super) fn answer<C, F>(&self, handler: impl Fn(Peer, C) -> F + Send + Sync + 'static)
    where
        C: Call,
        F: Future<Output = Result<C::Answer>> + Send + 'static,
    {
        let handler = Arc::new(handler);
        let answer = move |from: Peer, request: BytesMut| -> Answering {
            let handler = Arc::clone(&handler);
            Box::pin(async move {
                let answer = match codec::decode(&request) {
                    Ok(request) => handler(from, request).await,
                    Err(fault) => Err(Error::invalid(fault.to_string())),
                };

                let bytes = frame_answer(&answer, C::LANE);
                match answer.ok().and_then(C::guard) {
                    Some(_guard) => Bytes::from_owner(Guarded { bytes, _guard }),
                    None => bytes.into(),
                }
            })
        };

        self.answer.write().insert((C::NAME, C::LANE), Arc::new(answer));
    }

    /// Registers the handler of a lane's one-way messages.
    pub(super) fn receive<M: DeserializeOwned>(
        &self,
        lane: Lane,
        handler: impl Fn(Peer, M) + Send + Sync + 'static,
    ) {
        let receive =
            move |from: Peer, message: &[u8]| codec::decode(message).map(|message| handler(from, message));
        *self.receive[lane as usize].write() = Some(Arc::new(receive));
    }

    /// The handler of a call, if one is registered.
    pub(super) fn find(&self, name: &str, lane: Lane) -> Option<Answer> {
        let answer = self.answer.read();
        answer
            .iter()
            .find(|((known, on), _)| *known == name && *on == lane)
            .map(|(_, answer)| Arc::clone(answer))
    }

    /// Delivers a one-way message. False if no handler is registered.
    pub(super) fn deliver(&self, lane: Lane, from: Peer, message: &[u8]) -> std::result::Result<bool, Fault> {
        let receive = self.receive[lane as usize].read().clone();
        match receive {
            Some(receive) => receive(from, message).map(|()| true),
            None => Ok(false),
        }
    }

    /// Drops all handlers, and with them what they refer to.
    pub(super) fn clear(&self) {
        self.answer.write().clear();
        for receive in &self.receive {
            *receive.write() = None;
        }
    }
}
