//! HTTP requests, written by hand as curl would send them.

use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::nodes::soon;

/// One request on a connection of its own: status and body.
pub(crate) async fn request(address: &str, method: &str, path: &str, body: &str) -> (u16, String) {
    request_with(address, method, path, "", body).await
}

/// As [`request`], with further headers, one on each line.
pub(crate) async fn request_with(
    address: &str,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> (u16, String) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: {address}\r\n{headers}connection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    // JSON has no line breaks of its own: every other line is the length of a chunk.
    let is_chunked = head.contains("transfer-encoding: chunked");
    (status, if is_chunked { body.split("\r\n").skip(1).step_by(2).collect() } else { body.to_string() })
}

/// A request whose body is held back.
pub(crate) struct BegunRequest<'a> {
    stream: TcpStream,
    body: &'a str,
}

impl<'a> BegunRequest<'a> {
    /// Sends the head of `METHOD PATH`, and waits until the node has looked the map up and asks for the body.
    pub(crate) async fn send(address: &str, call: &str, body: &'a str) -> Self {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let head = format!(
            "{call} HTTP/1.1\r\nhost: {address}\r\nexpect: 100-continue\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        soon(stream.read_exact(&mut [0; "HTTP/1.1 100 Continue\r\n\r\n".len()])).await.unwrap();
        BegunRequest { stream, body }
    }

    /// Sends the body, and returns the whole response.
    pub(crate) async fn finish(mut self) -> String {
        self.stream.write_all(self.body.as_bytes()).await.unwrap();
        let mut response = String::new();
        soon(self.stream.read_to_string(&mut response)).await.unwrap();
        response
    }
}

pub(crate) async fn json_of(address: &str, method: &str, path: &str, body: &str) -> (u16, Value) {
    let (status, body) = request(address, method, path, body).await;
    (status, serde_json::from_str(&body).unwrap())
}

/// Sends that, and returns what is answered until the node closes the connection.
pub(crate) async fn exchange(address: &str, sent: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(sent).await.unwrap();
    let mut answer = Vec::new();
    soon(stream.read_to_end(&mut answer)).await.unwrap();
    String::from_utf8_lossy(&answer).into_owned()
}
