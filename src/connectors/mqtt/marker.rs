//! Marker subscriptions tell the session that a source has subscribed in from an empty one with the same
//! client id.
//!
//! Connecting creates a session where there is none. If a task dies before it has reported the loss, the
//! broker says "session present" to its successor. But that session has no markers. MQTT can only test a
//! subscription by ending it, so a session has several: each check uses up one, and all are renewed once it
//! has passed.

use embergrid_types::{Error, Result};
use rumqttc::{Packet, SubAck, SubscribeReasonCode, UnsubAck, UnsubAckReason, Unsubscribe};

use super::client::{Client, subscription};

/// So many tasks in a row must die between check and renewal before an intact session is taken for lost.
const MARKERS: u16 = 4;
/// The packet identifiers from here on are those of this module.
const FIRST_ID: u16 = 2;

fn filter(client_id: &str, number: u16) -> String {
    format!("embergrid/{client_id}/{number}")
}

/// Subscribes to all markers. The answer is ignored.
pub(super) async fn renew(client: &mut Client, client_id: &str) -> Result<()> {
    let filters = (0..MARKERS).map(|number| filter(client_id, number));
    client.sender.send(vec![subscription(FIRST_ID + MARKERS + 1, filters)]).await
}

/// Whether a resumed session is not the one that was subscribed in. A message proves that it is.
pub(super) async fn is_replaced(client: &mut Client, client_id: &str) -> Result<bool> {
    for number in 0..MARKERS {
        let test =
            Unsubscribe { pkid: FIRST_ID + number, ..Unsubscribe::new(filter(client_id, number), None) };
        client.sender.send(vec![Packet::Unsubscribe(test)]).await?;
        match client.receiver.answer().await? {
            Some(Packet::UnsubAck(UnsubAck { reasons, .. }))
                if reasons == [UnsubAckReason::NoSubscriptionExisted] => {}
            Some(Packet::UnsubAck(_)) | None => return Ok(false),
            Some(_) => return Err(unexpected("UNSUBACK")),
        }
    }
    // Their absence means nothing if the broker refuses markers. This filter is like them, but is never
    // tested.
    client.sender.send(vec![subscription(FIRST_ID + MARKERS, [filter(client_id, MARKERS)])]).await?;
    match client.receiver.answer().await? {
        Some(Packet::SubAck(SubAck { return_codes, .. })) => {
            Ok(matches!(return_codes[..], [SubscribeReasonCode::Success(_)]))
        }
        Some(_) => Err(unexpected("SUBACK")),
        None => Ok(false),
    }
}

fn unexpected(expected: &str) -> Error {
    Error::unavailable(format!("expected {expected} from the MQTT broker, got another packet"))
}
