//! Sources and sinks: their status, and pause, resume and reset. [`Client::apply`] creates them.

use super::{Client, unary::Effect};
use crate::wire::v1;
use embergrid_base::{
    resource::{
        Json, Resource, Spec,
        connector::{ConnectorAction, ConnectorStatus},
        sink::SinkSpec,
        source::SourceSpec,
    },
    types::{Error, Result, nearest, shown_name},
};

/// A source or a sink, with its spec as JSON and its live status.
pub type Connector = Resource<Json, ConnectorStatus>;

impl Client {
    /// The sources and then the sinks that the caller may see, by name.
    pub async fn connectors(&self) -> Result<Vec<Connector>> {
        let mut all = self.resources(Some(SourceSpec::KIND)).await?;
        all.extend(self.resources(Some(SinkSpec::KIND)).await?);
        all.into_iter().map(with_status).collect()
    }

    /// One source or sink. `NotFound` if there is none that the caller may see.
    pub async fn connector(&self, name: &str) -> Result<Connector> {
        let mut all = self.connectors().await?;
        if let Some(index) = all.iter().position(|connector| connector.name == name) {
            return Ok(all.swap_remove(index));
        }
        let hint = match nearest(name, all.iter().map(|connector| connector.name.as_str())) {
            Some(similar) => format!("did you mean `{similar}`?"),
            None => "`embergrid connector list` shows them".to_owned(),
        };
        Err(Error::not_found(format!("there is no connector `{}`", shown_name(name))).hint(hint))
    }

    /// Pauses, resumes or resets a source or a sink, and returns it. Waits up to 15 s until it has found a new position; if it
    /// has not, its status has a warning.
    ///
    /// # Errors
    ///
    /// `NotFound` if there is none; `Denied` without the grant to change it; `Invalid` or `Conflict` if the action does not fit it.
    pub async fn control_connector(&self, name: &str, action: ConnectorAction) -> Result<Connector> {
        let request = v1::ControlConnectorRequest::new(name, action);
        let reply: v1::GetResourceReply = self.admin("ControlConnector", Effect::Once, request).await?;
        with_status(Json::parse_str(&reply.resource)?)
    }
}

fn with_status(Resource { kind, name, spec, status }: Resource) -> Result<Connector> {
    Ok(Resource { kind, name, spec, status: status.parse()? })
}
