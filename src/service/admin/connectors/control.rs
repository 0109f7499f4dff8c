//! The handlers that list, pause, resume and reset connectors (sources and sinks).
//!
//! A change is a command to the catalog, which the connector's task follows. A connector that starts or is
//! reset must first find its position in its input, and may miss what is written until then. So these calls,
//! and an apply (the call that creates or changes a connector), wait a while for that position before they
//! answer.

use std::time::Duration;

use embergrid_api::{
    admin::{Get, GetConnector, ListConnectors, PauseConnector, ResetConnector, Resources, ResumeConnector},
    resource::{
        Applied, Resource, ResourceFile, Spec, Target, connection::ConnectionSpec,
        connector::ConnectorAction, sink::SinkSpec, source::SourceSpec,
    },
};
use embergrid_catalog::{
    Catalog, ChangeSet, Command, ConnectorCommand, RunState, SinkStart, UserId, kind_named,
};
use embergrid_types::{ConnectorId, Result, shown_name};

use crate::{
    access::{Context, Handle},
    service::Service,
};

/// The longest wait for connectors to find their first position.
const POSITION_TIMEOUT: Duration = Duration::from_secs(15);

impl Handle<ListConnectors> for Service {
    async fn handle(&self, cx: &mut Context, _: ListConnectors) -> Result<Resources> {
        self.list_kinds(&cx.caller, &[kind_named(SourceSpec::KIND)?, kind_named(SinkSpec::KIND)?]).await
    }
}

impl Handle<GetConnector> for Service {
    async fn handle(&self, cx: &mut Context, GetConnector { connector }: GetConnector) -> Result<Resource> {
        let kind = kind_of(&cx.catalog, &connector)?.to_owned();
        self.handle(cx, Get { kind, name: connector }).await
    }
}

impl Handle<PauseConnector> for Service {
    async fn handle(&self, cx: &mut Context, request: PauseConnector) -> Result<Resource> {
        self.authorize_action(cx, &request.connector, ConnectorAction::Pause)?;
        self.control_connector(cx, &request.connector, ConnectorCommand::Pause).await
    }
}

impl Handle<ResumeConnector> for Service {
    async fn handle(&self, cx: &mut Context, request: ResumeConnector) -> Result<Resource> {
        let ResumeConnector { connector, skip } = request;
        let adopter = self.authorize_action(cx, &connector, ConnectorAction::Resume { skip })?;
        self.control_connector(cx, &connector, |id| ConnectorCommand::Resume { id, skip, adopter }).await
    }
}

impl Handle<ResetConnector> for Service {
    async fn handle(&self, cx: &mut Context, request: ResetConnector) -> Result<Resource> {
        let ResetConnector { connector, to, force } = request;
        let adopter = self.authorize_action(cx, &connector, ConnectorAction::Reset { to, force })?;
        to.check_not_ahead(self.grid.time_of_day())?;
        self.control_connector(cx, &connector, |id| ConnectorCommand::Reset { id, to, force, adopter }).await
    }
}

impl Service {
    /// Checks the grants for an action, and describes it for the audit log. Returns the caller's id if the
    /// caller adopts the connector: one that has no author, as after a restore, gets the user who starts it.
    pub(super) fn authorize_action(
        &self,
        cx: &mut Context,
        name: &str,
        action: ConnectorAction,
    ) -> Result<Option<UserId>> {
        let catalog = cx.catalog.clone();
        let kind = kind_named(kind_of(&catalog, name)?)?;
        cx.check(kind.to_change(&catalog, name))?;

        // An action needs the same grants as applying the connector's spec again, including those for the
        // connection and for reading a sink's map.
        let text = kind.get(&catalog, name, self.grid.time_of_day())?.spec.to_string();
        let document = ResourceFile { place: "spec".to_owned(), text };
        let set = ChangeSet::parse(&[document], Some(&Target::new(kind.name(), Some(name))))?;
        set.authorize(&catalog, &|need| cx.check(need))?;
        // Neighbours are the other connectors on the same topic, table or files.
        for need in catalog.neighbour_grants(name, action) {
            cx.check(need)?;
        }

        cx.act.set_subject(format!("{} {}: {}", kind.name(), shown_name(name), describe(action)));

        let is_adopted = catalog.is_adopted_by(name, action);
        Ok(if is_adopted { cx.caller.id() } else { None })
    }

    /// Pauses, resumes or resets a source or a sink, and returns it. Waits up to 15 s until it has found a
    /// new position.
    ///
    /// # Errors
    /// `not_found` if there is none; `invalid` or `conflict` if the action does not fit it.
    async fn control_connector(
        &self,
        cx: &mut Context,
        name: &str,
        command: impl FnOnce(ConnectorId) -> ConnectorCommand + Send,
    ) -> Result<Resource> {
        let kind = kind_named(kind_of(&cx.catalog, name)?)?;
        let command = command(cx.catalog.connector(name)?.id);
        self.grid.propose(Command::Connector(command)).await?;
        cx.act.end(None).await;

        self.await_positions(&[name.to_owned()]).await;
        self.observe_one(&cx.caller, &self.grid.catalog(), kind, name).await
    }

    /// Waits until the connectors of an apply have found their first position, and notes those that have not.
    pub(crate) async fn await_applied_connectors(&self, report: &mut [Applied]) {
        let connectors = report.iter().map(|applied| &applied.resource).filter(|one| is_connector(one));
        let names: Vec<String> = connectors.map(|resource| resource.name.clone()).collect();
        self.await_positions(&names).await;

        let catalog = self.grid.catalog();
        for Applied { resource, changes, .. } in report.iter_mut().filter(|one| is_connector(&one.resource)) {
            if is_seeking(&catalog, &resource.name) {
                let warning = no_position(&catalog, &resource.name);
                changes.push(format!("{warning}: see `embergrid connector show {}`", resource.name));
            } else if let Ok(RunState::Failed(error)) =
                catalog.connector(&resource.name).map(|one| &one.state)
            {
                changes.push(format!("it has failed: {error}"));
            }
        }
    }

    async fn await_positions(&self, names: &[String]) {
        if self.connectors.is_none() {
            return;
        }

        let mut changes = self.grid.follow();
        let found = changes.wait_for(|catalog| !names.iter().any(|name| is_seeking(catalog, name)));
        // Callers report a timeout from the catalog.
        drop(tokio::time::timeout(POSITION_TIMEOUT, found).await);
    }
}

pub(super) fn is_connector(resource: &Resource) -> bool {
    resource.kind == SourceSpec::KIND || resource.kind == SinkSpec::KIND
}

/// Whether a connector should run, and has yet to find its position.
pub(super) fn is_seeking(catalog: &Catalog, name: &str) -> bool {
    let source = catalog.sources().get(name).is_some_and(|source| source.seek.is_some());
    let sink = catalog.sinks().get(name).is_some_and(|sink| sink.start == SinkStart::Latest);
    (source || sink) && catalog.connector(name).is_ok_and(|connector| connector.state == RunState::Running)
}

/// The warning for a connector that [is seeking](is_seeking).
pub(super) fn no_position(catalog: &Catalog, name: &str) -> String {
    let connection =
        catalog.sources().get(name).and_then(|source| catalog.connection(&source.spec.connection).ok());
    let cause = match connection.map(|connection| &**connection) {
        Some(ConnectionSpec::Postgres(_)) => {
            ", for which PostgreSQL awaits the open transactions in `pg_stat_activity`"
        }
        _ => "",
    };
    format!("it has not found its first position yet{cause}; `latest` may miss what is written until then")
}

fn kind_of(catalog: &Catalog, name: &str) -> Result<&'static str> {
    catalog.connector(name)?;
    Ok(if catalog.sinks().contains_key(name) { SinkSpec::KIND } else { SourceSpec::KIND })
}

/// An action as the audit log records it.
fn describe(action: ConnectorAction) -> String {
    match action {
        ConnectorAction::Pause => "pause".to_owned(),
        ConnectorAction::Retry { force } => format!("retry{}", if force { " --force" } else { "" }),
        ConnectorAction::Resume { skip } => format!("resume{}", if skip { " --skip" } else { "" }),
        ConnectorAction::Reset { to, force } => {
            format!("reset --to {to}{}", if force { " --force" } else { "" })
        }
    }
}
