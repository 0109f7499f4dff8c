//! Users, their access tokens, and the cluster's certificate authority (CA).

use std::time::Duration;

use futures_util::FutureExt;

use super::describe;
use crate::{Caller, Service};
use embergrid_base::types::{AccessToken, Error, Result};
use embergrid_client::wire::v1;
use embergrid_core::catalog::Action;

impl Service {
    /// Adds a user with grants such as `read:payments`, and returns its token.
    pub async fn add_user(&self, caller: &Caller, name: &str, grants: &[String]) -> Result<AccessToken> {
        let act =
            caller.begin("Admin/AddUser", Action::Operate, &format!("{name}: {}", grants.join(", ")))?;
        let work = async {
            let grants = grants.iter().map(|grant| grant.parse()).collect::<Result<_>>()?;
            self.grid.add_user(name, grants).await
        };
        self.perform(act, work.boxed()).await
    }

    /// All users, without their tokens.
    pub fn list_users(&self, caller: &Caller) -> Result<Vec<v1::UserDescription>> {
        caller.check("Admin/ListUsers", Action::Operate)?;
        let now = self.grid.time_of_day();
        Ok(self.grid.catalog().users().map(|user| describe::user(user, now)).collect())
    }

    /// Gives a user a new token. The current one stays valid for `overlap`.
    pub async fn rotate_token(&self, caller: &Caller, name: &str, overlap: Duration) -> Result<AccessToken> {
        let act = caller.begin("Admin/RotateToken", Action::Operate, name)?;
        self.perform(act, self.grid.rotate_token(name, overlap).boxed()).await
    }

    /// Removes a user, and ends its streams.
    pub async fn remove_user(&self, caller: &Caller, name: &str) -> Result<()> {
        let act = caller.begin("Admin/RemoveUser", Action::Operate, name)?;
        self.perform(act, self.grid.remove_user(name).boxed()).await
    }

    /// The CA certificates that clients should trust, in PEM.
    ///
    /// # Errors
    /// `conflict` if the node presents a certificate of its operator's.
    pub fn authorities(&self, caller: &Caller) -> Result<String> {
        caller.check("Admin/ListAuthorities", Action::Connect)?;
        self.ca_certificates()
    }

    /// Announces a new CA beside the current one. Returns the certificates to trust.
    pub async fn renew_authority(&self, caller: &Caller) -> Result<String> {
        let act = caller.begin("Admin/RenewAuthority", Action::Operate, "announced")?;
        let work = async {
            self.grid.renew_authority().await?;
            self.ca_certificates()
        };
        self.perform(act, work.boxed()).await
    }

    /// Switches to the CA that was announced. Returns the certificates to trust.
    pub async fn switch_authority(&self, caller: &Caller) -> Result<String> {
        let act = caller.begin("Admin/SwitchAuthority", Action::Operate, "in force")?;
        let work = async {
            self.grid.switch_authority().await?;
            self.ca_certificates()
        };
        self.perform(act, work.boxed()).await
    }

    fn ca_certificates(&self) -> Result<String> {
        if self.has_operators_certificate {
            return Err(Error::conflict(
                "this node shows a certificate of its operator's, not one of the cluster's authority",
            )
            .hint("trust the authority that has signed the file of `tls.certificate`"));
        }
        let catalog = self.grid.catalog();
        Ok(catalog.authorities().iter().map(|authority| authority.certificate.as_str()).collect())
    }
}
