//! The request to pause, resume or reset a connector on the wire.

use super::v1::{
    ControlConnectorRequest,
    control_connector_request::{Action, Pause, Reset, Resume},
};
use embergrid_base::{
    resource::connector::ConnectorAction,
    types::{Error, Result},
};

impl ControlConnectorRequest {
    pub(crate) fn new(name: &str, action: ConnectorAction) -> Self {
        let action = match action {
            ConnectorAction::Pause => Action::Pause(Pause {}),
            ConnectorAction::Resume { skip } => Action::Resume(Resume { skip }),
            ConnectorAction::Reset { to, force } => Action::Reset(Reset { to: to.to_string(), force }),
        };
        ControlConnectorRequest { name: name.to_owned(), action: Some(action) }
    }

    /// The connector's name and the action. `invalid` without an action, or for a malformed position.
    pub fn into_parts(self) -> Result<(String, ConnectorAction)> {
        let action = match self.action {
            Some(Action::Pause(Pause {})) => ConnectorAction::Pause,
            Some(Action::Resume(Resume { skip })) => ConnectorAction::Resume { skip },
            Some(Action::Reset(Reset { to, force })) => ConnectorAction::Reset { to: to.parse()?, force },
            None => return Err(Error::invalid("expected one of `pause`, `resume` and `reset`, got none")),
        };
        Ok((self.name, action))
    }
}
