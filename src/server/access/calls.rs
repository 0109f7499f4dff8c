//! The table of calls: what each needs, and which are administrative acts.

use tonic::Streaming;

use embergrid_base::types::{JobId, Result};
use embergrid_client::wire::{ClientFrame, inference as v2, v1};
use embergrid_core::catalog::{
    Action::{
        self, Connect, Define, Deploy, Describe, DescribeModel, Monitor, Operate, Predict, Read, Update,
        Write,
    },
    BindingFile, Catalog,
};

/// The first message of a call. Its handler gets it once the caller was found to have the right to it.
pub(in crate::server) trait Guarded {
    /// The call's name, as `Admin/DropMap`.
    const CALL: &'static str;

    /// What the caller must be allowed to do.
    fn action<'a>(&'a self, catalog: &'a Catalog) -> Result<Action<'a>>;

    /// Whether the action is about a map that is looked up in the catalog, and not named by the message.
    fn is_indirect() -> bool;

    /// What an administrative act is about, for the audit log; none if the call changes no definitions.
    fn act(&self) -> Option<String>;
}

/// `"Call" Message: |message, catalog| action`, and for an administrative act `=> |message| what it is about`.
macro_rules! calls {
    ($($call:literal $message:ty: |$asked:pat_param, $catalog:pat_param| $action:expr
        $(=> |$act:pat_param| $about:expr)?;)+) => {
        const CALLS: &[&str] = &[$($call),+];

        $(impl Guarded for $message {
            const CALL: &'static str = $call;

            fn action<'a>(&'a self, catalog: &'a Catalog) -> Result<Action<'a>> {
                let ($asked, $catalog) = (self, catalog);
                Ok($action)
            }

            fn is_indirect() -> bool {
                stringify!($catalog) != "_"
            }

            fn act(&self) -> Option<String> {
                [$({ let $act = self; $about.to_string() })?].into_iter().next()
            }
        })+
    };
}

// Calls that list things need no more than a user: they leave out what the caller may not see.
calls! {
    "Grid/Session" Streaming<ClientFrame>: |_, _| Connect;
    "Grid/WatchTopology" v1::WatchTopologyRequest: |_, _| Connect;
    "Grid/Get" v1::GetRequest: |it, _| Read(&it.map);
    "Grid/Put" v1::PutRequest: |it, _| Write(&it.map);
    "Grid/Remove" v1::RemoveRequest: |it, _| Write(&it.map);
    "Grid/Execute" v1::ExecuteRequest: |it, _| Update(&it.map);
    "Grid/Query" v1::QueryRequest: |it, _| Read(&it.map);
    "Grid/Size" v1::SizeRequest: |it, _| Read(&it.map);
    "Grid/Forget" v1::ForgetRequest: |it, _| Update(&it.map);
    "Grid/Subscribe" v1::SubscribeRequest: |it, _| Read(&it.map);
    "Grid/Predict" v1::PredictRequest: |it, _| Predict(model_of(&it.model));

    "Admin/CreateMap" v1::CreateMapRequest: |it, _| Define(&it.name) => |it| it.name;
    "Admin/DropMap" v1::DropMapRequest: |it, _| Define(&it.name) => |it| it.name;
    "Admin/ListMaps" v1::ListMapsRequest: |_, _| Connect;
    "Admin/DescribeMap" v1::DescribeMapRequest: |it, _| Describe(&it.name);

    "Admin/Deploy" v1::DeployHead: |it, _| Deploy(&it.name) => |it| it.name;
    "Admin/ListModels" v1::ListModelsRequest: |_, _| Connect;
    "Admin/DescribeModel" v1::DescribeModelRequest: |it, _| DescribeModel(&it.name);
    "Admin/SetAlias" v1::SetAliasRequest: |it, _| Deploy(&it.model) => |it| format!("{}@{}", it.model, it.alias);
    "Admin/RemoveModel" v1::RemoveModelRequest: |it, _| Deploy(&it.name)
        => |it| it.version.map_or(it.name.clone(), |version| format!("{}@{version}", it.name));

    "Admin/ApplyBinding" BindingFile: |it, _| Define(&it.map) => |it| it.name;
    "Admin/ListBindings" v1::ListBindingsRequest: |_, _| Connect;
    "Admin/DeleteBinding" v1::DeleteBindingRequest: |it, catalog| Define(&catalog.binding(&it.name)?.file.map)
        => |it| it.name;

    "Admin/StartJob" v1::StartJobRequest: |it, _| Define(&it.map) => |it| it.binding;
    "Admin/ListJobs" v1::ListJobsRequest: |_, _| Connect;
    "Admin/DescribeJob" v1::DescribeJobRequest: |it, catalog| Define(map_of_job(catalog, it.job)?);
    "Admin/PauseJob" v1::PauseJobRequest: |it, catalog| Define(map_of_job(catalog, it.job)?) => |it| it.job;
    "Admin/ResumeJob" v1::ResumeJobRequest: |it, catalog| Define(map_of_job(catalog, it.job)?) => |it| it.job;
    "Admin/CancelJob" v1::CancelJobRequest: |it, catalog| Define(map_of_job(catalog, it.job)?) => |it| it.job;

    "Admin/Status" v1::StatusRequest: |_, _| Monitor;
    "Admin/ResetLost" v1::ResetLostRequest: |_, _| Operate => |it| if it.unavailable { "lost and unavailable" } else { "lost" };
    "Admin/Resolve" v1::ResolveRequest: |_, _| Operate => |it| if it.keep_returned { "keep returned" } else { "keep current" };
    "Admin/ResetTime" v1::ResetTimeRequest: |_, _| Operate => |_| "all partitions";
    // An act that its handler notes, at the end of the stream.
    "Admin/Backup" v1::BackupRequest: |_, _| Operate;
    "Admin/Restore" Streaming<v1::BackupPiece>: |_, _| Operate => |_| "all maps";
    "Admin/AbortRestore" v1::AbortRestoreRequest: |_, _| Operate => |_| "all maps";
    "Admin/DrainNode" v1::DrainNodeRequest: |_, _| Operate => |it| it.node;
    "Admin/ForgetNode" v1::ForgetNodeRequest: |_, _| Operate => |it| it.node;

    "Admin/AddUser" v1::AddUserRequest: |_, _| Operate => |it| format!("{}: {}", it.name, it.grants.join(", "));
    "Admin/ListUsers" v1::ListUsersRequest: |_, _| Operate;
    "Admin/RotateToken" v1::RotateTokenRequest: |_, _| Operate => |it| it.name;
    "Admin/RemoveUser" v1::RemoveUserRequest: |_, _| Operate => |it| it.name;

    "Admin/ListAuthorities" v1::ListAuthoritiesRequest: |_, _| Connect;
    "Admin/RenewAuthority" v1::RenewAuthorityRequest: |_, _| Operate => |_| "announced";
    "Admin/SwitchAuthority" v1::SwitchAuthorityRequest: |_, _| Operate => |_| "in force";

    "GRPCInferenceService/ServerLive" v2::ServerLiveRequest: |_, _| Connect;
    "GRPCInferenceService/ServerReady" v2::ServerReadyRequest: |_, _| Connect;
    "GRPCInferenceService/ServerMetadata" v2::ServerMetadataRequest: |_, _| Connect;
    "GRPCInferenceService/ModelReady" v2::ModelReadyRequest: |it, _| DescribeModel(model_of(&it.name));
    "GRPCInferenceService/ModelMetadata" v2::ModelMetadataRequest: |it, _| DescribeModel(model_of(&it.name));
    "GRPCInferenceService/ModelConfig" v2::ModelConfigRequest: |it, _| DescribeModel(model_of(&it.name));
    "GRPCInferenceService/ModelStatistics" v2::ModelStatisticsRequest: |it, _|
        if it.name.is_empty() { Connect } else { DescribeModel(model_of(&it.name)) };
    "GRPCInferenceService/ModelInfer" v2::ModelInferRequest: |it, _| Predict(model_of(&it.model_name));
    "GRPCInferenceService/RepositoryIndex" v2::RepositoryIndexRequest: |_, _| Connect;
    "GRPCInferenceService/RepositoryModelLoad" v2::RepositoryModelLoadRequest: |it, _| Predict(model_of(&it.model_name));
    "GRPCInferenceService/RepositoryModelUnload" v2::RepositoryModelUnloadRequest: |it, _| Predict(model_of(&it.model_name));
}

/// The model's name in `name`, `name@alias` or `name@1`.
pub(in crate::server) fn model_of(reference: &str) -> &str {
    reference.split('@').next().unwrap_or_default()
}

fn map_of_job(catalog: &Catalog, job: u32) -> Result<&str> {
    Ok(&catalog.job(JobId(job))?.map_name)
}

/// The call at a path. HTTP has keys in its paths, which belong in no log.
pub(super) fn named(path: &str) -> &'static str {
    let call = path.strip_prefix("/embergrid.v1.").or(path.strip_prefix("/inference.")).unwrap_or_default();
    CALLS.iter().find(|name| **name == call).copied().unwrap_or("HTTP")
}
