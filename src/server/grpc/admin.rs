//! gRPC service `Admin`: resources, deploys, jobs, tokens and the cluster itself.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use tonic::{Request, Streaming, codegen::BoxStream};

use super::{
    deploy,
    methods::Methods,
    response::{Adapter, Reply, accept, accept_read},
    streaming,
};
use embergrid_base::{report::drift::DriftOptions, resource::Json, types::JobId};
use embergrid_client::wire::{from_status, v1};
use embergrid_core::catalog::Keep;

pub(super) fn methods() -> Methods {
    Methods::new("embergrid.v1.Admin", &[])
        .unary("Apply", |adapter, request| Box::pin(adapter.apply(request)))
        .unary("Get", |adapter, request| Box::pin(adapter.get_resource(request)))
        .unary("List", |adapter, request| Box::pin(adapter.list(request)))
        .unary("Delete", |adapter, request| Box::pin(adapter.delete(request)))
        .unary("ControlConnector", |adapter, request| Box::pin(adapter.control_connector(request)))
        .unary("ControlRollout", |adapter, request| Box::pin(adapter.control_rollout(request)))
        .unary("Compare", |adapter, request| Box::pin(adapter.compare(request)))
        .unary("Backtest", |adapter, request| Box::pin(adapter.backtest(request)))
        .unary("BindingRevisions", |adapter, request| Box::pin(adapter.binding_revisions(request)))
        .unary("DropMap", |adapter, request| Box::pin(adapter.drop_map(request)))
        .unary("DescribeMap", |adapter, request| Box::pin(adapter.describe_map(request)))
        .client_streaming("Deploy", |adapter, request| Box::pin(adapter.deploy(request)))
        .unary("RemoveModel", |adapter, request| Box::pin(adapter.remove_model(request)))
        .unary("DeployProcessor", |adapter, request| Box::pin(adapter.deploy_processor(request)))
        .unary("RemoveProcessor", |adapter, request| Box::pin(adapter.remove_processor(request)))
        .unary("Drift", |adapter, request| Box::pin(adapter.drift(request)))
        .unary("SetDriftReference", |adapter, request| Box::pin(adapter.set_drift_reference(request)))
        .unary("StartJob", |adapter, request| Box::pin(adapter.start_job(request)))
        .unary("ListJobs", |adapter, request| Box::pin(adapter.list_jobs(request)))
        .unary("DescribeJob", |adapter, request| Box::pin(adapter.describe_job(request)))
        .unary("PauseJob", |adapter, request| Box::pin(adapter.pause_job(request)))
        .unary("ResumeJob", |adapter, request| Box::pin(adapter.resume_job(request)))
        .unary("CancelJob", |adapter, request| Box::pin(adapter.cancel_job(request)))
        .unary("Status", |adapter, request| Box::pin(adapter.status(request)))
        .server_streaming("Backup", |adapter, request| Box::pin(adapter.backup(request)))
        .client_streaming("Restore", |adapter, request| Box::pin(adapter.restore(request)))
        .unary("AbortRestore", |adapter, request| Box::pin(adapter.abort_restore(request)))
        .unary("ResetLost", |adapter, request| Box::pin(adapter.reset_lost(request)))
        .unary("Resolve", |adapter, request| Box::pin(adapter.resolve(request)))
        .unary("ResetTime", |adapter, request| Box::pin(adapter.reset_time(request)))
        .unary("DrainNode", |adapter, request| Box::pin(adapter.drain_node(request)))
        .unary("ForgetNode", |adapter, request| Box::pin(adapter.forget_node(request)))
        .unary("RotateToken", |adapter, request| Box::pin(adapter.rotate_token(request)))
        .unary("ListAuthorities", |adapter, request| Box::pin(adapter.list_authorities(request)))
        .unary("RenewAuthority", |adapter, request| Box::pin(adapter.renew_authority(request)))
        .unary("SwitchAuthority", |adapter, request| Box::pin(adapter.switch_authority(request)))
}

impl Adapter {
    async fn apply(&self, request: Request<v1::ApplyRequest>) -> Reply<v1::ApplyReply> {
        let (caller, request) = accept(request)?;
        let (sources, options) = request.into_parts();
        let result = self.service.apply(&caller, sources, options).await;
        self.reply(
            &caller,
            result.map(|applied| v1::ApplyReply { applied: applied.iter().map(json).collect() }),
        )
    }

    async fn get_resource(&self, request: Request<v1::ResourceName>) -> Reply<v1::GetResourceReply> {
        let (caller, request) = accept_read(request)?;
        let result = self.service.get_resource(&caller, &request.kind, &request.name).await;
        self.reply(&caller, result.map(|resource| v1::GetResourceReply { resource: json(&resource) }))
    }

    async fn list(&self, request: Request<v1::ListResourcesRequest>) -> Reply<v1::ListResourcesReply> {
        let (caller, request) = accept_read(request)?;
        let result = self.service.list_resources(&caller, request.kind.as_deref()).await;
        self.reply(
            &caller,
            result.map(|all| v1::ListResourcesReply { resources: all.iter().map(json).collect() }),
        )
    }

    async fn delete(&self, request: Request<v1::ResourceName>) -> Reply<v1::DeleteResourceReply> {
        let (caller, request) = accept(request)?;
        let result = self.service.delete_resource(&caller, &request.kind, &request.name).await;
        self.reply(&caller, result.map(|leftovers| v1::DeleteResourceReply { leftovers }))
    }

    async fn control_connector(
        &self,
        request: Request<v1::ControlConnectorRequest>,
    ) -> Reply<v1::GetResourceReply> {
        let (caller, request) = accept(request)?;
        let result = match request.into_parts() {
            Ok((name, action)) => self.service.control_connector(&caller, &name, action).await,
            Err(error) => Err(error),
        };
        self.reply(&caller, result.map(|resource| v1::GetResourceReply { resource: json(&resource) }))
    }

    async fn control_rollout(&self, request: Request<v1::ControlRolloutRequest>) -> Reply<v1::Report> {
        let (caller, mut request) = accept(request)?;
        let result = match request.take_action() {
            Ok(action) => {
                self.service.control_rollout(&caller, &request.binding, action, request.revision).await
            }
            Err(error) => Err(error),
        };
        self.reply(&caller, result.map(|applied| v1::Report { json: json(&applied) }))
    }

    async fn compare(&self, request: Request<v1::CompareRequest>) -> Reply<v1::Report> {
        let (caller, request) = accept_read(request)?;
        let result = self.service.compare(&caller, &request.binding, request.since.as_deref()).await;
        self.reply(&caller, result.map(|report| v1::Report { json: json(&report) }))
    }

    async fn backtest(&self, request: Request<v1::BacktestRequest>) -> Reply<v1::Report> {
        let (caller, request) = accept(request)?;
        let (binding, options) = request.into_parts();
        let result = self.service.backtest(&caller, &binding, options).await;
        self.reply(&caller, result.map(|report| v1::Report { json: json(&report) }))
    }

    async fn binding_revisions(&self, request: Request<v1::BindingRevisionsRequest>) -> Reply<v1::Report> {
        let (caller, request) = accept_read(request)?;
        let result = self.service.binding_revisions(&caller, &request.binding, request.map.as_deref()).await;
        self.reply(&caller, result.map(|log| v1::Report { json: json(&log) }))
    }

    async fn drop_map(&self, request: Request<v1::DropMapRequest>) -> Reply<v1::DeleteResourceReply> {
        self.delete(request.map(|request| v1::ResourceName { kind: "map".to_owned(), name: request.name }))
            .await
    }

    async fn describe_map(&self, request: Request<v1::DescribeMapRequest>) -> Reply<v1::MapDescription> {
        let (caller, request) = accept_read(request)?;
        self.reply(&caller, self.service.describe_map(&caller, &request.name))
    }

    async fn deploy(&self, request: Request<Streaming<v1::DeployRequest>>) -> Reply<v1::DeployReply> {
        let (caller, parts) = accept(request)?;
        self.reply(&caller, deploy::answer(&self.service, &caller, parts).await)
    }

    async fn remove_model(&self, request: Request<v1::RemoveModelRequest>) -> Reply<v1::RemoveModelReply> {
        let (caller, request) = accept(request)?;
        let result = self.service.remove_model_version(&caller, &request.name, request.version).await;
        self.reply(&caller, result.map(|leftovers| v1::RemoveModelReply { leftovers }))
    }

    async fn deploy_processor(
        &self,
        request: Request<v1::DeployProcessorRequest>,
    ) -> Reply<v1::DeployProcessorReply> {
        let (caller, request) = accept(request)?;
        self.reply(&caller, self.service.deploy_processor(&caller, request).await)
    }

    async fn remove_processor(
        &self,
        request: Request<v1::RemoveProcessorRequest>,
    ) -> Reply<v1::RemoveProcessorReply> {
        let (caller, request) = accept(request)?;
        let result = self.service.remove_processor_version(&caller, &request.name, request.version).await;
        self.reply(&caller, result.map(|()| v1::RemoveProcessorReply {}))
    }

    async fn drift(&self, request: Request<v1::DriftRequest>) -> Reply<v1::Report> {
        let (caller, v1::DriftRequest { binding, condition, candidate }) = accept_read(request)?;
        let result = self.service.drift(&caller, &binding, DriftOptions { condition, candidate }).await;
        self.reply(&caller, result.map(|report| v1::Report { json: json(&report) }))
    }

    async fn set_drift_reference(&self, request: Request<v1::DriftRequest>) -> Reply<v1::Report> {
        let (caller, v1::DriftRequest { binding, condition, candidate }) = accept(request)?;
        let result =
            self.service.set_drift_reference(&caller, &binding, DriftOptions { condition, candidate }).await;
        self.reply(&caller, result.map(|report| v1::Report { json: json(&report) }))
    }

    async fn start_job(&self, request: Request<v1::StartJobRequest>) -> Reply<v1::JobDescription> {
        let (caller, request) = accept(request)?;
        self.reply(&caller, self.service.start_job(&caller, request).await)
    }

    async fn list_jobs(&self, request: Request<v1::ListJobsRequest>) -> Reply<v1::ListJobsReply> {
        let (caller, _) = accept_read(request)?;
        let result = self.service.list_jobs(&caller).await;
        self.reply(&caller, result.map(|jobs| v1::ListJobsReply { jobs }))
    }

    async fn describe_job(&self, request: Request<v1::DescribeJobRequest>) -> Reply<v1::JobDescription> {
        let (caller, request) = accept_read(request)?;
        self.reply(&caller, self.service.describe_job(&caller, JobId(request.job)).await)
    }

    async fn pause_job(&self, request: Request<v1::PauseJobRequest>) -> Reply<v1::JobDescription> {
        let (caller, request) = accept(request)?;
        self.reply(&caller, self.service.pause_job(&caller, JobId(request.job)).await)
    }

    async fn resume_job(&self, request: Request<v1::ResumeJobRequest>) -> Reply<v1::JobDescription> {
        let (caller, request) = accept(request)?;
        self.reply(&caller, self.service.resume_job(&caller, JobId(request.job)).await)
    }

    async fn cancel_job(&self, request: Request<v1::CancelJobRequest>) -> Reply<v1::JobDescription> {
        let (caller, request) = accept(request)?;
        self.reply(&caller, self.service.cancel_job(&caller, JobId(request.job)).await)
    }

    async fn status(&self, request: Request<v1::StatusRequest>) -> Reply<v1::StatusReply> {
        let (caller, request) = accept_read(request)?;
        self.reply(&caller, self.service.status(&caller, request.partitions).await)
    }

    async fn backup(&self, request: Request<v1::BackupRequest>) -> Reply<BoxStream<v1::BackupPiece>> {
        let (caller, request) = accept_read(request)?;
        let result = self.service.backup(&caller, request.skip_lost).await;
        self.reply(&caller, result.map(streaming))
    }

    async fn restore(&self, request: Request<Streaming<v1::BackupPiece>>) -> Reply<v1::RestoreReply> {
        let (caller, pieces) = accept(request)?;
        self.reply(&caller, self.service.restore(&caller, pieces.map_err(from_status).boxed()).await)
    }

    async fn abort_restore(&self, request: Request<v1::AbortRestoreRequest>) -> Reply<v1::AbortRestoreReply> {
        let (caller, _) = accept(request)?;
        let result = self.service.abort_restore(&caller).await;
        self.reply(&caller, result.map(|()| v1::AbortRestoreReply {}))
    }

    async fn reset_lost(&self, request: Request<v1::ResetLostRequest>) -> Reply<v1::ResetLostReply> {
        let (caller, request) = accept(request)?;
        let result = self.service.reset_lost(&caller, request.unavailable).await;
        self.reply(&caller, result.map(|partitions| v1::ResetLostReply { partitions }))
    }

    async fn resolve(&self, request: Request<v1::ResolveRequest>) -> Reply<v1::ResolveReply> {
        let (caller, request) = accept(request)?;
        let keep = if request.keep_returned { Keep::Returned } else { Keep::Current };
        let result = self.service.resolve(&caller, keep).await;
        self.reply(&caller, result.map(|partitions| v1::ResolveReply { partitions }))
    }

    async fn reset_time(&self, request: Request<v1::ResetTimeRequest>) -> Reply<v1::ResetTimeReply> {
        let (caller, _) = accept(request)?;
        let result = self.service.reset_time(&caller).await;
        self.reply(&caller, result.map(|time| v1::ResetTimeReply { time_ms: time.0 }))
    }

    async fn drain_node(&self, request: Request<v1::DrainNodeRequest>) -> Reply<v1::DrainNodeReply> {
        let (caller, request) = accept(request)?;
        let result = self.service.drain_node(&caller, &request.node).await;
        self.reply(&caller, result.map(|node| v1::DrainNodeReply { id: node.to_string() }))
    }

    async fn forget_node(&self, request: Request<v1::ForgetNodeRequest>) -> Reply<v1::ForgetNodeReply> {
        let (caller, request) = accept(request)?;
        let result = self.service.forget_node(&caller, &request.node, request.force).await;
        self.reply(&caller, result.map(|node| v1::ForgetNodeReply { id: node.to_string() }))
    }

    async fn rotate_token(&self, request: Request<v1::RotateTokenRequest>) -> Reply<v1::AccessToken> {
        let (caller, request) = accept(request)?;
        let overlap = Duration::from_millis(request.overlap_ms);
        let result = self.service.rotate_token(&caller, &request.name, overlap).await;
        self.reply(&caller, result.map(|token| v1::AccessToken { token: token.reveal() }))
    }

    async fn list_authorities(&self, request: Request<v1::ListAuthoritiesRequest>) -> Reply<v1::Authorities> {
        let (caller, _) = accept_read(request)?;
        let result = self.service.authorities(&caller);
        self.reply(&caller, result.map(|certificates| v1::Authorities { certificates }))
    }

    async fn renew_authority(&self, request: Request<v1::RenewAuthorityRequest>) -> Reply<v1::Authorities> {
        let (caller, _) = accept(request)?;
        let result = self.service.renew_authority(&caller).await;
        self.reply(&caller, result.map(|certificates| v1::Authorities { certificates }))
    }

    async fn switch_authority(&self, request: Request<v1::SwitchAuthorityRequest>) -> Reply<v1::Authorities> {
        let (caller, _) = accept(request)?;
        let result = self.service.switch_authority(&caller).await;
        self.reply(&caller, result.map(|certificates| v1::Authorities { certificates }))
    }
}

fn json(value: &impl serde::Serialize) -> String {
    Json::of(value).to_string()
}
