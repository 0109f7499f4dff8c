//! A session without the SDK: what goes to which node is up to the test.

use bytes::Bytes;
use embergrid_client::{
    AccessToken,
    wire::{
        ClientFrame, Packed, ServerFrame,
        v1::{self, grid_client::GridClient, op::Verb},
    },
};
use embergrid_types::Key;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming, transport::Channel};

/// A connection for gRPC.
pub(crate) async fn channel(address: &str) -> Channel {
    Channel::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap()
}

/// One stream of a session. Frames go in at the sender.
pub(crate) struct Stream {
    pub(crate) sender: mpsc::Sender<ClientFrame>,
    pub(crate) replies: Streaming<ServerFrame>,
    pub(crate) welcome: v1::Welcome,
}

/// Says hello, and waits for the answer.
pub(crate) async fn greet(address: &str, hello: v1::Hello) -> Result<Stream, Status> {
    greet_as(address, None, hello).await
}

/// The same, as the user that a token belongs to.
pub(crate) async fn greet_as(
    address: &str,
    token: Option<&AccessToken>,
    hello: v1::Hello,
) -> Result<Stream, Status> {
    let (sender, frames) = mpsc::channel(1);
    sender.send(ClientFrame { hello: Some(hello), ..Default::default() }).await.unwrap();
    let mut grid = GridClient::new(channel(address).await).max_encoding_message_size(usize::MAX);
    let mut request = Request::new(ReceiverStream::new(frames));
    if let Some(token) = token {
        request.metadata_mut().insert("authorization", format!("Bearer {}", token.reveal()).parse().unwrap());
    }
    let mut replies = grid.session(request).await?.into_inner();
    let welcome = replies.message().await?.unwrap().welcome.unwrap();
    Ok(Stream { sender, replies, welcome })
}

/// A new session.
pub(crate) async fn session(address: &str) -> (mpsc::Sender<ClientFrame>, Streaming<ServerFrame>) {
    let Stream { sender, replies, .. } = greet(address, v1::Hello::default()).await.unwrap();
    (sender, replies)
}

/// Puts a value under one of a hundred keys.
pub(crate) fn put(map: u32, number: u64, value: Bytes) -> v1::Op {
    v1::Op {
        tag: number as u32,
        cluster: None,
        idempotency_key: None,
        occurrence: 0,
        traceparent: None,
        number,
        map,
        key: Bytes::copy_from_slice(Key::from(number as i64 % 100).packed()),
        deadline_ms: 0,
        verb: Some(Verb::Put(v1::PutOp { value, want_old: true, ..Default::default() })),
    }
}

/// Reads what [`put`] has put.
pub(crate) fn get(map: u32, tag: u32, number: u64) -> v1::Op {
    v1::Op {
        tag,
        number: 0,
        verb: Some(Verb::Get(v1::GetOp { only_version: false })),
        ..put(map, number, Bytes::new())
    }
}

pub(crate) fn packed(ops: impl IntoIterator<Item = v1::Op>) -> Packed<3> {
    let mut packed = Packed::default();
    ops.into_iter().for_each(|op| packed.push(&op));
    packed
}

pub(crate) fn unpacked(frame: ServerFrame) -> Vec<v1::Reply> {
    let mut elements = frame.replies.elements();
    let mut replies = Vec::new();
    while let Some(element) = elements.read_next() {
        replies.push(element.decode().unwrap());
    }
    replies
}
