//! gRPC service `Admin`: maps, models, bindings, jobs, users and the cluster itself.

use std::time::Duration;

use tonic::{Request, Streaming};

use super::streaming;
use super::{deploy, describe, jobs, response::Reply};
use crate::server::backup::{Backup, Restore};
use crate::server::{access::Act, memory, replication, service::Service, size};
use embergrid_base::{
    row::schema_file::{self, MapFile},
    types::{Error, JobId, NodeId, Result},
};
use embergrid_client::wire::{
    to_status,
    v1::{self, admin_server::Admin},
};
use embergrid_core::catalog::{self, Action, BindingFile, Catalog, Command, MemberState, RestoreStep};
use futures_util::stream::try_unfold;
use tonic::codegen::BoxStream;

#[tonic::async_trait]
impl Admin for Service {
    type BackupStream = BoxStream<v1::BackupPiece>;

    async fn create_map(&self, request: Request<v1::CreateMapRequest>) -> Reply<v1::MapDescription> {
        self.respond(request, async |request, caller| {
            let file = map_file(&request)?;
            let outcome = self.define_map(&caller, file).await?;
            let map = describe::named_map(&self.grid.catalog(), &self.grid.view(), &request.name)?;
            Ok(describe::with_outcome(map, outcome))
        })
        .await
    }

    async fn drop_map(&self, request: Request<v1::DropMapRequest>) -> Reply<v1::DropMapReply> {
        self.respond(request, async |v1::DropMapRequest { name }, _| {
            self.grid.propose(Command::DropMap { name }).await?;
            Ok(v1::DropMapReply {})
        })
        .await
    }

    async fn list_maps(&self, request: Request<v1::ListMapsRequest>) -> Reply<v1::ListMapsReply> {
        self.respond(request, async |_, caller| {
            let (catalog, view) = (self.grid.catalog(), self.grid.view());
            let maps = catalog.maps().filter(|map| caller.may(Action::Describe(&map.name)));
            Ok(v1::ListMapsReply {
                maps: maps.map(|map| describe::map(&catalog, &view, map)).collect::<Result<_>>()?,
            })
        })
        .await
    }

    async fn describe_map(&self, request: Request<v1::DescribeMapRequest>) -> Reply<v1::MapDescription> {
        self.respond(request, async |request, _| {
            let catalog = self.grid.catalog();
            // Clients keep the id, which may name another map after an aborted restore.
            if catalog.restoring.is_some() {
                self.map(&request.name)?;
            }
            describe::named_map(&catalog, &self.grid.view(), &request.name)
        })
        .await
    }

    async fn deploy(&self, request: Request<Streaming<v1::DeployRequest>>) -> Reply<v1::DeployReply> {
        let (metadata, extensions, mut parts) = request.into_parts();
        let head = deploy::receive_head(&mut parts).await.map_err(to_status)?;
        self.respond(Request::from_parts(metadata, extensions, head), async |head, caller| {
            let package = deploy::receive_files(head, parts, self.limits.model_bytes).await?;
            caller.check("Admin/Deploy", Action::Deploy(&package.name))?;
            let deployed = self.grid.deploy(package).await?;
            Ok(v1::DeployReply {
                name: deployed.name,
                version: deployed.version,
                digest: deployed.digest.to_string(),
                alias: deployed.alias,
                nodes: deployed.nodes,
                inherited_from: deployed.inherited_from,
                changes: deployed.changes,
            })
        })
        .await
    }

    async fn list_models(&self, request: Request<v1::ListModelsRequest>) -> Reply<v1::ListModelsReply> {
        self.respond(request, async |_, caller| {
            let catalog = self.grid.catalog();
            let models = catalog.models().iter().filter(|(name, _)| caller.may(Action::DescribeModel(name)));
            Ok(v1::ListModelsReply {
                models: models.map(|(name, model)| describe::model(name, model)).collect(),
            })
        })
        .await
    }

    async fn describe_model(
        &self,
        request: Request<v1::DescribeModelRequest>,
    ) -> Reply<v1::ModelDescription> {
        self.respond(request, async |v1::DescribeModelRequest { name }, _| {
            Ok(describe::model(&name, self.grid.catalog().model(&name)?))
        })
        .await
    }

    async fn set_alias(&self, request: Request<v1::SetAliasRequest>) -> Reply<v1::ModelDescription> {
        self.respond(request, async |v1::SetAliasRequest { model, alias, version }, _| {
            self.grid.propose(Command::SetAlias { model: model.clone(), alias, version }).await?;
            Ok(describe::model(&model, self.grid.catalog().model(&model)?))
        })
        .await
    }

    async fn remove_model(&self, request: Request<v1::RemoveModelRequest>) -> Reply<v1::RemoveModelReply> {
        self.respond(request, async |v1::RemoveModelRequest { name, version }, _| {
            let command = match version {
                Some(version) => Command::RemoveModel { model: name, version },
                None => Command::DropModel { name },
            };
            self.grid.propose(command).await?;
            Ok(v1::RemoveModelReply {})
        })
        .await
    }

    async fn apply_binding(&self, request: Request<v1::ApplyBindingRequest>) -> Reply<v1::ApplyBindingReply> {
        let file = BindingFile::parse("binding", &request.get_ref().definition).map_err(to_status)?;
        self.respond(request.map(|_| file), async |file, caller| {
            let name = file.name.clone();
            // Writers get the scores, so a binding runs the model on any input.
            caller.check("Admin/ApplyBinding", Action::Predict(&file.model.name))?;
            // It replaces the one of its name, which may score another map.
            if let Ok(present) = self.grid.catalog().binding(&name) {
                caller.check_indirect("Admin/ApplyBinding", Action::Define(&present.file.map))?;
            }
            self.grid.propose(Command::ApplyBinding(file)).await?;
            let binding = self.grid.catalog().binding(&name)?.clone();
            // Rows that were stored before have no score of it.
            let unscored = match caller.may(Action::Read(&binding.file.map)) {
                true => size::count_unscored(&self.grid, binding.map, binding.id).await,
                false => Ok(0),
            };
            let unscored = unscored
                .map_err(|error| error.within("the binding is applied, but stored rows were not counted"))?;
            Ok(v1::ApplyBindingReply { binding: Some(describe::binding(&binding)), unscored })
        })
        .await
    }

    async fn list_bindings(&self, request: Request<v1::ListBindingsRequest>) -> Reply<v1::ListBindingsReply> {
        self.respond(request, async |_, caller| {
            let catalog = self.grid.catalog();
            let bindings =
                catalog.bindings().filter(|binding| caller.may(Action::Describe(&binding.file.map)));
            Ok(v1::ListBindingsReply {
                bindings: bindings.map(|binding| describe::binding(binding)).collect(),
            })
        })
        .await
    }

    async fn delete_binding(
        &self,
        request: Request<v1::DeleteBindingRequest>,
    ) -> Reply<v1::DeleteBindingReply> {
        self.respond(request, async |v1::DeleteBindingRequest { name }, _| {
            self.grid.propose(Command::DeleteBinding { name }).await?;
            Ok(v1::DeleteBindingReply {})
        })
        .await
    }

    async fn start_job(&self, request: Request<v1::StartJobRequest>) -> Reply<v1::JobDescription> {
        self.respond(request, async |request, caller| jobs::start(self, &caller, request).await).await
    }

    async fn list_jobs(&self, request: Request<v1::ListJobsRequest>) -> Reply<v1::ListJobsReply> {
        self.respond(request, async |_, caller| Ok(jobs::list(self, &caller))).await
    }

    async fn describe_job(&self, request: Request<v1::DescribeJobRequest>) -> Reply<v1::JobDescription> {
        self.respond(request, async |request, caller| jobs::describe(self, &caller, request.job)).await
    }

    async fn pause_job(&self, request: Request<v1::PauseJobRequest>) -> Reply<v1::JobDescription> {
        self.respond(request, async |v1::PauseJobRequest { job }, caller| {
            self.grid.pause_job(JobId(job)).await?;
            jobs::describe(self, &caller, job)
        })
        .await
    }

    async fn resume_job(&self, request: Request<v1::ResumeJobRequest>) -> Reply<v1::JobDescription> {
        self.respond(request, async |v1::ResumeJobRequest { job }, caller| {
            self.grid.resume_job(JobId(job)).await?;
            jobs::describe(self, &caller, job)
        })
        .await
    }

    async fn cancel_job(&self, request: Request<v1::CancelJobRequest>) -> Reply<v1::JobDescription> {
        self.respond(request, async |v1::CancelJobRequest { job }, caller| {
            self.grid.cancel_job(JobId(job)).await?;
            jobs::describe(self, &caller, job)
        })
        .await
    }

    async fn status(&self, request: Request<v1::StatusRequest>) -> Reply<v1::StatusReply> {
        self.respond(request, async |v1::StatusRequest { partitions }, _| {
            let catalog = self.grid.catalog();
            let mut status = describe::status(&catalog, &self.grid.health(), self.grid.leader(), partitions);
            let maps = memory::of_maps(&self.grid).await;
            describe::add_memory(&mut status, &catalog, &self.grid.memory(), &maps);
            let models = self.grid.unavailable_models().into_iter();
            status.unavailable_models = models.map(|one| format!("{}@{}", one.name, one.version)).collect();
            describe::add_clocks(&mut status, &catalog, &self.grid);
            if partitions {
                describe::add_accounts(&mut status, &catalog, &replication::progress(&self.grid).await);
            }
            Ok(status)
        })
        .await
    }

    async fn backup(&self, request: Request<v1::BackupRequest>) -> Reply<BoxStream<v1::BackupPiece>> {
        self.respond(request, async |v1::BackupRequest { skip_lost }, caller| {
            let act = caller.begin("Admin/Backup", "all maps".to_owned());
            let backup = match Backup::begin(self.grid.clone(), skip_lost) {
                Ok(backup) => backup,
                Err(error) => {
                    act.end(Some(&error)).await;
                    return Err(error);
                }
            };
            let pieces = try_unfold((backup, act), next_piece);
            Ok(streaming(pieces, async move { caller.ended().await }))
        })
        .await
    }

    async fn restore(&self, request: Request<Streaming<v1::BackupPiece>>) -> Reply<v1::RestoreReply> {
        self.respond(request, async |pieces, _| {
            let restore = Restore::new(self.grid.clone(), self.limits.model_bytes);
            restore.run(pieces).await
        })
        .await
    }

    async fn abort_restore(&self, request: Request<v1::AbortRestoreRequest>) -> Reply<v1::AbortRestoreReply> {
        self.respond(request, async |_, _| {
            self.grid.propose(Command::Restore(RestoreStep::Abort)).await?;
            Ok(v1::AbortRestoreReply {})
        })
        .await
    }

    async fn reset_lost(&self, request: Request<v1::ResetLostRequest>) -> Reply<v1::ResetLostReply> {
        self.respond(request, async |v1::ResetLostRequest { unavailable }, _| {
            let partitions = partitions_reset(self.grid.propose(Command::ResetLost { unavailable }).await?)?;
            Ok(v1::ResetLostReply { partitions })
        })
        .await
    }

    async fn resolve(&self, request: Request<v1::ResolveRequest>) -> Reply<v1::ResolveReply> {
        self.respond(request, async |v1::ResolveRequest { keep_returned }, _| {
            let keep = if keep_returned { catalog::Keep::Returned } else { catalog::Keep::Current };
            Ok(v1::ResolveReply {
                partitions: partitions_reset(self.grid.propose(Command::Resolve(keep)).await?)?,
            })
        })
        .await
    }

    async fn reset_time(&self, request: Request<v1::ResetTimeRequest>) -> Reply<v1::ResetTimeReply> {
        self.respond(request, async |_, _| {
            Ok(v1::ResetTimeReply { time_ms: self.grid.reset_time().await?.0 })
        })
        .await
    }

    async fn drain_node(&self, request: Request<v1::DrainNodeRequest>) -> Reply<v1::DrainNodeReply> {
        self.respond(request, async |request, _| {
            let node = member_named(&self.grid.catalog(), &request.node, MemberState::Up)?;
            self.grid.drain(node).await?;
            Ok(v1::DrainNodeReply { id: node.to_string() })
        })
        .await
    }

    async fn forget_node(&self, request: Request<v1::ForgetNodeRequest>) -> Reply<v1::ForgetNodeReply> {
        self.respond(request, async |request, _| {
            let node = member_named(&self.grid.catalog(), &request.node, MemberState::Down)?;
            self.grid.propose(Command::ForgetNode { node, force: request.force }).await?;
            Ok(v1::ForgetNodeReply { id: node.to_string() })
        })
        .await
    }

    async fn add_user(&self, request: Request<v1::AddUserRequest>) -> Reply<v1::AccessToken> {
        self.respond(request, async |v1::AddUserRequest { name, grants }, _| {
            let grants = grants.iter().map(|grant| grant.parse()).collect::<Result<_>>()?;
            Ok(v1::AccessToken { token: self.grid.add_user(&name, grants).await?.reveal() })
        })
        .await
    }

    async fn list_users(&self, request: Request<v1::ListUsersRequest>) -> Reply<v1::ListUsersReply> {
        self.respond(request, async |_, _| {
            let now = self.grid.time_of_day();
            let users = self.grid.catalog().users().map(|user| describe::user(user, now)).collect();
            Ok(v1::ListUsersReply { users })
        })
        .await
    }

    async fn rotate_token(&self, request: Request<v1::RotateTokenRequest>) -> Reply<v1::AccessToken> {
        self.respond(request, async |v1::RotateTokenRequest { name, overlap_ms }, _| {
            let token = self.grid.rotate_token(&name, Duration::from_millis(overlap_ms)).await?;
            Ok(v1::AccessToken { token: token.reveal() })
        })
        .await
    }

    async fn remove_user(&self, request: Request<v1::RemoveUserRequest>) -> Reply<v1::RemoveUserReply> {
        self.respond(request, async |v1::RemoveUserRequest { name }, _| {
            self.grid.remove_user(&name).await?;
            Ok(v1::RemoveUserReply {})
        })
        .await
    }

    async fn list_authorities(&self, request: Request<v1::ListAuthoritiesRequest>) -> Reply<v1::Authorities> {
        self.respond(request, async |_, _| authorities(self)).await
    }

    async fn renew_authority(&self, request: Request<v1::RenewAuthorityRequest>) -> Reply<v1::Authorities> {
        self.respond(request, async |_, _| {
            self.grid.renew_authority().await?;
            authorities(self)
        })
        .await
    }

    async fn switch_authority(&self, request: Request<v1::SwitchAuthorityRequest>) -> Reply<v1::Authorities> {
        self.respond(request, async |_, _| {
            self.grid.switch_authority().await?;
            authorities(self)
        })
        .await
    }
}

/// The next piece of a backup, whose act ends with the last one.
async fn next_piece((backup, act): (Backup, Act)) -> Result<Option<(v1::BackupPiece, (Backup, Act))>> {
    let next = backup.next().await;
    if let Ok(Some((piece, backup))) = next {
        return Ok(Some((piece, (backup, act))));
    }
    act.end(next.as_ref().err()).await;
    next.map(|_| None)
}

/// Whom clients should trust. Only the operator can tell whose certificate the operator's files hold.
fn authorities(service: &Service) -> Result<v1::Authorities> {
    if service.has_operators_certificate {
        return Err(Error::conflict(
            "this node shows a certificate of its operator's, not one of the cluster's authority",
        )
        .hint("trust the authority that has signed the file of `tls.certificate`"));
    }
    let catalog = service.grid.catalog();
    let certificates = catalog.authorities().iter().map(|authority| authority.certificate.as_str()).collect();
    Ok(v1::Authorities { certificates })
}

/// Finds a node by its id or its name. Among namesakes, those in the `preferred` state take precedence.
fn member_named(catalog: &Catalog, name: &str, preferred: MemberState) -> Result<NodeId> {
    let id = u64::from_str_radix(name, 16).ok().map(NodeId);
    if let Some(id) = id.filter(|id| catalog.member(*id).is_some()) {
        return Ok(id);
    }
    let mut named: Vec<_> = catalog.members().filter(|member| member.node.name == name).collect();
    if named.iter().any(|member| member.state == preferred) {
        named.retain(|member| member.state == preferred);
    }
    match named[..] {
        [member] => Ok(member.node.id),
        [] => Err(Error::not_found(format!("no node of this cluster has the id or the name `{name}`"))
            .hint("`embergrid cluster status` lists them")),
        _ => Err(Error::conflict(format!("several nodes have the name `{name}`"))
            .hint("say which by its id: `embergrid cluster status` lists them")),
    }
}

fn map_file(request: &v1::CreateMapRequest) -> Result<MapFile> {
    let Some(text) = &request.schema else { return Ok(MapFile::plain(request.name.clone())) };
    let file = schema_file::parse("schema", text)?;
    if file.map != request.name {
        return Err(Error::invalid(format!(
            "the schema is of the map `{}`, not `{}`",
            file.map, request.name
        ))
        .hint("names given in a file and beside it must agree"));
    }
    Ok(file)
}

fn partitions_reset(response: catalog::Response) -> Result<u32> {
    match response {
        catalog::Response::Reset { partitions } => Ok(partitions.into()),
        _ => Err(Error::internal("unexpected kind of reply to a reset")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use embergrid_base::types::Incarnation;
    use embergrid_core::catalog::{Founding, Node};

    fn node(id: u64, name: &str) -> Node {
        let (name, address) = (name.to_owned(), format!("127.0.0.1:{id}"));
        Node { id: NodeId(id), name, address: address.clone(), peer_address: address, ..Node::default() }
    }

    #[test]
    fn a_name_means_the_node_in_the_preferred_state() {
        let mut catalog = Catalog::default();
        let founding =
            Founding { others: vec![node(2, "b"), node(3, "b")], ..Founding::alone(9, 6, node(1, "a")) };
        catalog.apply(&Command::Found(founding)).unwrap();
        assert_eq!(member_named(&catalog, "a", MemberState::Up).unwrap(), NodeId(1));
        assert!(
            member_named(&catalog, "b", MemberState::Up).unwrap_err().to_string().contains("several nodes")
        );
        catalog.apply(&Command::FailNode { node: NodeId(2), incarnation: Incarnation(1) }).unwrap();
        assert_eq!(member_named(&catalog, "b", MemberState::Up).unwrap(), NodeId(3));
        assert_eq!(member_named(&catalog, "b", MemberState::Down).unwrap(), NodeId(2));
        assert_eq!(member_named(&catalog, "0000000000000002", MemberState::Up).unwrap(), NodeId(2));
        assert!(member_named(&catalog, "c", MemberState::Up).unwrap_err().to_string().contains("no node"));
    }
}
