//! Access control: who calls, and what they may do.
//!
//! - [`Access::caller`] finds the caller of every request by its access token, once, before anything else looks at the request.
//! - [`calls`] is the table of what each call needs; a handler gets its message after that was checked.
//! - Operations on rows are checked one by one, in the [pipeline](super::pipeline).
//!
//! A cluster without users lets every client do everything. Calls between nodes are not checked: the node that the client
//! reached has done so.

mod caller;
mod calls;
mod logins;

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    http::{HeaderMap, header::AUTHORIZATION, request::Parts},
    response::Response,
};
use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;

pub(super) use self::{
    caller::{Act, Caller},
    calls::{Guarded, model_of},
};

use self::logins::{Login, Logins};
use super::{audit::Audit, connections::Connection, http};
use embergrid_base::types::{AccessToken, Class, Error, Result, Timestamp};
use embergrid_node::runtime::Grid;

/// The longest wait for a token to expire, as clocks may be set meanwhile.
const EXPIRY_CHECK: Duration = Duration::from_secs(60);

/// Finds callers by their access tokens.
#[derive(Clone)]
pub(super) struct Access {
    grid: Grid,
    logins: watch::Receiver<Arc<Logins>>,
    requires_tls: bool,
    audit: Audit,
}

impl Access {
    /// Follows the users of the cluster for as long as the tasks live. All streams end at the shutdown.
    pub(super) fn start(
        grid: &Grid,
        requires_tls: bool,
        audit: Audit,
        shutdown: CancellationToken,
        tasks: &mut JoinSet<()>,
    ) -> Self {
        let first = Logins::default().renewed(&grid.catalog(), grid.time_of_day(), &shutdown);
        let (sender, logins) = watch::channel(Arc::new(first));
        tasks.spawn(follow(grid.clone(), sender, shutdown));
        Access { grid: grid.clone(), logins, requires_tls, audit }
    }

    /// Finds the caller of a request. A refusal is noted in the audit log.
    pub(super) async fn caller(&self, request: &Parts) -> Result<Caller> {
        let connection = request.extensions.get::<Connection>();
        let address = connection.and_then(|connection| connection.address);
        let note =
            |error: &Error| self.audit.refuse(None, address, calls::named(request.uri.path()), None, error);
        let login = self.login(connection, &request.headers).await.inspect_err(note)?;
        Ok(Caller::new(login, address, self.audit.clone()))
    }

    async fn login(&self, connection: Option<&Connection>, headers: &HeaderMap) -> Result<Arc<Login>> {
        if self.requires_tls {
            check_private(connection)?;
        }
        let logins = self.logins.borrow().clone();
        if let Some(anyone) = logins.anyone() {
            return Ok(anyone.clone());
        }
        let token = bearer_token(headers)?.digest();
        if let Some(login) = logins.of(token) {
            return Ok(login.clone());
        }
        // The node may have heard of the user a moment ago.
        let version = self.grid.catalog().version;
        let mut following = self.logins.clone();
        let latest = following.wait_for(|logins| logins.version() >= version).await;
        let latest = latest.map_err(|_| Error::unavailable("the node is shutting down"))?;
        latest.of(token).cloned().ok_or_else(logins::invalid_token)
    }
}

/// Middleware that gives a gRPC call its caller. Without one, the request is refused in its own protocol.
pub(super) async fn identify(
    State(access): State<Access>,
    request: Request,
) -> std::result::Result<Request, Response> {
    let (mut head, body) = request.into_parts();
    let caller =
        access.caller(&head).await.map_err(|error| http::refusal(error, http::is_grpc(&head.headers)))?;
    head.extensions.insert(caller);
    Ok(Request::from_parts(head, body))
}

/// Refuses a request that others on the network can read, or change.
fn check_private(connection: Option<&Connection>) -> Result<()> {
    match connection {
        Some(connection) if !connection.is_private() => {
            Err(Error::new(Class::Denied, "this node takes no requests without TLS").hint(
                "`embergrid cluster ca` prints the authority to trust, on the node's own machine; commands take the file by \
                 `--ca` or EMBERGRID_CA, and HTTP clients call `https://`",
            ))
        }
        _ => Ok(()),
    }
}

fn bearer_token(headers: &HeaderMap) -> Result<AccessToken> {
    const SCHEME: &str = "bearer ";
    let refuse = |message: &'static str| {
        Error::new(Class::Unauthenticated, message).hint(
            "send `authorization: Bearer TOKEN`; the command line takes the token from EMBERGRID_TOKEN, or from \
             the file that EMBERGRID_TOKEN_FILE names",
        )
    };
    let header = headers.get(AUTHORIZATION).ok_or_else(|| refuse("this cluster asks for an access token"))?;
    let token = header.to_str().ok().and_then(|text| {
        let (scheme, token) = text.split_at_checked(SCHEME.len())?;
        scheme.eq_ignore_ascii_case(SCHEME).then_some(token)?.trim().parse().ok()
    });
    token.ok_or_else(|| refuse("the `authorization` header holds no access token"))
}

/// Keeps the logins in step with the catalog, and ends the streams of those that are no longer valid.
async fn follow(grid: Grid, sender: watch::Sender<Arc<Logins>>, shutdown: CancellationToken) {
    let mut catalog = grid.follow();
    loop {
        let latest = catalog.borrow_and_update().clone();
        let now = grid.time_of_day();
        let present = sender.borrow().clone();
        if present.are_outdated(&latest, now) {
            let renewed = Arc::new(present.renewed(&latest, now, &shutdown));
            sender.send_replace(renewed.clone());
            present.end_all_but(&renewed);
        }
        let expiry = sender.borrow().next_expiry();
        tokio::select! {
            changed = catalog.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(until(expiry, now)), if expiry.is_some() => {}
        }
    }
}

fn until(expiry: Option<Timestamp>, now: Timestamp) -> Duration {
    let left_ms = expiry.map_or(i64::MAX, |expiry| expiry.0.saturating_sub(now.0)).max(0);
    Duration::from_millis(left_ms.unsigned_abs()).min(EXPIRY_CHECK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_tls_only_the_nodes_own_machine_is_heard() {
        for (address, is_encrypted, is_heard) in [
            ("127.0.0.1", false, true),
            ("::1", false, true),
            ("10.0.0.7", true, true),
            ("10.0.0.7", false, false),
            ("::ffff:10.0.0.7", false, false),
        ] {
            let connection = Connection::from(address.parse().unwrap(), is_encrypted);
            assert_eq!(check_private(Some(&connection)).is_ok(), is_heard, "{address}");
        }
    }

    #[test]
    fn a_token_comes_as_a_bearer_token() {
        let token = "0f".repeat(32);
        let read = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(AUTHORIZATION, value.parse().unwrap());
            bearer_token(&headers)
        };
        for scheme in ["Bearer", "bearer", "BEARER "] {
            assert_eq!(read(&format!("{scheme} {token}")), token.parse());
        }
        for wrong in ["", "Bearer", "Bearer ", &token, &format!("Basic {token}"), &format!("Bearer {token}0")]
        {
            let error = read(wrong).unwrap_err();
            assert_eq!(error.class, Class::Unauthenticated, "{wrong}");
            assert!(!error.to_string().contains(&token));
        }
        assert!(bearer_token(&HeaderMap::new()).unwrap_err().message.contains("asks for an access token"));
    }
}
