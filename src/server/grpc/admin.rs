//! gRPC service `Admin`: maps, models, bindings, jobs, users and the cluster itself.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use tonic::{Request, Streaming, codegen::BoxStream};

use super::{
    deploy,
    response::{Adapter, Reply, accept},
    streaming,
};
use embergrid_base::types::JobId;
use embergrid_client::wire::{
    from_status, to_status,
    v1::{self, admin_server::Admin},
};
use embergrid_core::catalog::{BindingFile, Keep};
use embergrid_service::describe;

#[tonic::async_trait]
impl Admin for Adapter {
    type BackupStream = BoxStream<v1::BackupPiece>;

    async fn create_map(&self, request: Request<v1::CreateMapRequest>) -> Reply<v1::MapDescription> {
        let (caller, request) = accept(request)?;
        self.reply(&caller, self.service.create_map(&caller, &request.name, request.schema.as_deref()).await)
    }

    async fn drop_map(&self, request: Request<v1::DropMapRequest>) -> Reply<v1::DropMapReply> {
        let (caller, request) = accept(request)?;
        let result = self.service.drop_map(&caller, &request.name).await;
        self.reply(&caller, result.map(|()| v1::DropMapReply {}))
    }

    async fn list_maps(&self, request: Request<v1::ListMapsRequest>) -> Reply<v1::ListMapsReply> {
        let (caller, _) = accept(request)?;
        let result = self.service.list_maps(&caller);
        self.reply(&caller, result.map(|maps| v1::ListMapsReply { maps }))
    }

    async fn describe_map(&self, request: Request<v1::DescribeMapRequest>) -> Reply<v1::MapDescription> {
        let (caller, request) = accept(request)?;
        self.reply(&caller, self.service.describe_map(&caller, &request.name))
    }

    async fn deploy(&self, request: Request<Streaming<v1::DeployRequest>>) -> Reply<v1::DeployReply> {
        let (caller, parts) = accept(request)?;
        self.reply(&caller, deploy::answer(&self.service, &caller, parts).await)
    }

    async fn list_models(&self, request: Request<v1::ListModelsRequest>) -> Reply<v1::ListModelsReply> {
        let (caller, _) = accept(request)?;
        let result = self.service.list_models(&caller).map(|models| v1::ListModelsReply {
            models: models.iter().map(|(name, model)| describe::model(name, model)).collect(),
        });
        self.reply(&caller, result)
    }

    async fn describe_model(
        &self,
        request: Request<v1::DescribeModelRequest>,
    ) -> Reply<v1::ModelDescription> {
        let (caller, request) = accept(request)?;
        let result = self.service.describe_model(&caller, &request.name);
        self.reply(&caller, result.map(|model| describe::model(&request.name, &model)))
    }

    async fn set_alias(&self, request: Request<v1::SetAliasRequest>) -> Reply<v1::ModelDescription> {
        let (caller, request) = accept(request)?;
        let result = self.service.set_alias(&caller, &request.model, &request.alias, request.version).await;
        self.reply(&caller, result.map(|model| describe::model(&request.model, &model)))
    }

    async fn remove_model(&self, request: Request<v1::RemoveModelRequest>) -> Reply<v1::RemoveModelReply> {
        let (caller, request) = accept(request)?;
        let result = self.service.remove_model(&caller, &request.name, request.version).await;
        self.reply(&caller, result.map(|()| v1::RemoveModelReply {}))
    }

    async fn apply_binding(&self, request: Request<v1::ApplyBindingRequest>) -> Reply<v1::ApplyBindingReply> {
        let (caller, request) = accept(request)?;
        let file = BindingFile::parse("binding", &request.definition).map_err(to_status)?;
        self.reply(&caller, self.service.apply_binding(&caller, file).await)
    }

    async fn list_bindings(&self, request: Request<v1::ListBindingsRequest>) -> Reply<v1::ListBindingsReply> {
        let (caller, _) = accept(request)?;
        let result = self.service.list_bindings(&caller);
        self.reply(&caller, result.map(|bindings| v1::ListBindingsReply { bindings }))
    }

    async fn delete_binding(
        &self,
        request: Request<v1::DeleteBindingRequest>,
    ) -> Reply<v1::DeleteBindingReply> {
        let (caller, request) = accept(request)?;
        let result = self.service.delete_binding(&caller, &request.name).await;
        self.reply(&caller, result.map(|()| v1::DeleteBindingReply {}))
    }

    async fn start_job(&self, request: Request<v1::StartJobRequest>) -> Reply<v1::JobDescription> {
        let (caller, request) = accept(request)?;
        self.reply(&caller, self.service.start_job(&caller, request).await)
    }

    async fn list_jobs(&self, request: Request<v1::ListJobsRequest>) -> Reply<v1::ListJobsReply> {
        let (caller, _) = accept(request)?;
        let result = self.service.list_jobs(&caller);
        self.reply(&caller, result.map(|jobs| v1::ListJobsReply { jobs }))
    }

    async fn describe_job(&self, request: Request<v1::DescribeJobRequest>) -> Reply<v1::JobDescription> {
        let (caller, request) = accept(request)?;
        self.reply(&caller, self.service.describe_job(&caller, JobId(request.job)))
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
        let (caller, request) = accept(request)?;
        self.reply(&caller, self.service.status(&caller, request.partitions).await)
    }

    async fn backup(&self, request: Request<v1::BackupRequest>) -> Reply<Self::BackupStream> {
        let (caller, request) = accept(request)?;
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

    async fn add_user(&self, request: Request<v1::AddUserRequest>) -> Reply<v1::AccessToken> {
        let (caller, request) = accept(request)?;
        let result = self.service.add_user(&caller, &request.name, &request.grants).await;
        self.reply(&caller, result.map(|token| v1::AccessToken { token: token.reveal() }))
    }

    async fn list_users(&self, request: Request<v1::ListUsersRequest>) -> Reply<v1::ListUsersReply> {
        let (caller, _) = accept(request)?;
        let result = self.service.list_users(&caller);
        self.reply(&caller, result.map(|users| v1::ListUsersReply { users }))
    }

    async fn rotate_token(&self, request: Request<v1::RotateTokenRequest>) -> Reply<v1::AccessToken> {
        let (caller, request) = accept(request)?;
        let overlap = Duration::from_millis(request.overlap_ms);
        let result = self.service.rotate_token(&caller, &request.name, overlap).await;
        self.reply(&caller, result.map(|token| v1::AccessToken { token: token.reveal() }))
    }

    async fn remove_user(&self, request: Request<v1::RemoveUserRequest>) -> Reply<v1::RemoveUserReply> {
        let (caller, request) = accept(request)?;
        let result = self.service.remove_user(&caller, &request.name).await;
        self.reply(&caller, result.map(|()| v1::RemoveUserReply {}))
    }

    async fn list_authorities(&self, request: Request<v1::ListAuthoritiesRequest>) -> Reply<v1::Authorities> {
        let (caller, _) = accept(request)?;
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
