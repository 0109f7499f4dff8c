//! Decides what belongs into an export, and fetches it from the cluster.
//!
//! An export has what scores and moves rows: maps, models, bindings, processors, sources, sinks, and their
//! connections, which name secrets but never hold one. Users, identity providers and backups belong to one
//! cluster. Applying those of a notebook to production would open it to the wrong people, or write among the
//! wrong backups.
//!
//! Of the versions of a model or a processor, it has those that can be in use: the ones that an alias or a
//! binding names, and the highest.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use embergrid_api::{
    admin::Whoami,
    resource::{
        Json, Resource, Spec,
        binding::{BindingSpec, Target},
        connection::{ConnectionSpec, Serves},
        grant::Grant,
        map::MapSpec,
        model::{ModelSpec, ModelStatus, REFERENCE_FILE},
        processor::ProcessorSpec,
        sink::SinkSpec,
        source::SourceSpec,
        toml_file,
        version::{ContentName, VersionName},
    },
};
use embergrid_types::{Class, Error, Result};

use super::{
    Exported, Files, Versioned, Versions, blocking,
    directory::{Staged, write_fetched},
};
use crate::{
    Client, channel,
    wire::{
        from_status,
        v1::{self, fetch_request},
    },
};

/// The contents of an export, apart from the files of versions.
#[derive(Default)]
struct Plan {
    /// The resources, with content names in place of version numbers.
    resources: Vec<Resource>,
    versioned: Vec<PlannedVersions>,
    notes: Vec<String>,
}

/// A model or a processor of a [`Plan`].
struct PlannedVersions {
    kind: Versioned,
    name: String,
    deployed: Versions,
    /// The numbers of the versions to export.
    used: BTreeSet<u32>,
}

impl Client {
    /// Writes the resources that the caller may see into a directory, with the files of their models and
    /// processors. [`apply_with_versions`](Self::apply_with_versions) makes another cluster equal. Maps'
    /// rows, users, identity providers, backup schedules and the values of secrets are not exported.
    ///
    /// The export replaces an earlier export in the directory, and keeps all other files. The same
    /// definitions give the same bytes.
    ///
    /// # Errors
    /// `denied` without the grant `read` on one of the maps, or `deploy` on one of the models; `conflict` if
    /// a file that no export has written is in the way; `not_found` if there is nothing to export.
    pub async fn export(&self, directory: &Path) -> Result<Exported> {
        let identity = self.call(Whoami {}).await?;
        let grants = identity.grants.iter().map(|grant| grant.parse()).collect::<Result<Vec<Grant>>>()?;
        let Plan { resources, versioned, mut notes } = Plan::of(self.resources(None).await?, &grants)?;
        if resources.is_empty() {
            return Err(Error::not_found("the cluster has no resource to export")
                .hint("check its address, and the grants of your user"));
        }

        let root = directory.to_owned();
        let mut staged = blocking(move || Staged::begin(root)).await?;
        for PlannedVersions { kind, name, deployed, used } in versioned {
            // Of several versions with the same content, the highest is exported.
            let numbers: BTreeMap<ContentName, u32> =
                used.iter().filter_map(|number| Some((*deployed.contents.get(number)?, *number))).collect();
            for (content, number) in numbers {
                let files = self.fetch_files(kind, &format!("{name}@{number}")).await?;
                if files.iter().any(|(file, _)| file == REFERENCE_FILE) {
                    notes.push(format!(
                        "the `{REFERENCE_FILE}` of `{name}@{number}` has the features of some rows of its reference \
                         data, which may be personal"
                    ));
                }

                let name = name.clone();
                let is_latest = used.last() == Some(&number);
                staged = blocking(move || {
                    staged.add_version(kind, &name, content, files)?;
                    if is_latest {
                        staged.add_latest(kind, &name, content)?;
                    }
                    Ok(staged)
                })
                .await?;
            }
        }

        blocking(move || {
            for resource in &resources {
                let text = toml_file(std::slice::from_ref(resource))?;
                staged.add_resource(&resource.kind, &resource.name, &text)?;
            }
            Ok(Exported { notes, ..staged.commit()? })
        })
        .await
    }

    /// Writes the files of a deployed model version into a directory, and returns their paths: the model
    /// file, its reference data if it has any, and a manifest with which they can be deployed again.
    /// `reference` is `name@1`, `name@alias`, or `name` for the highest version.
    ///
    /// # Errors
    /// `denied` without the grant `deploy`; `conflict` if the directory has one of the files.
    pub async fn fetch_model(&self, reference: &str, directory: &Path) -> Result<Vec<PathBuf>> {
        let files = self.fetch_files(Versioned::Model, reference).await?;
        let directory = directory.to_owned();
        blocking(move || write_fetched(&directory, &files)).await
    }

    async fn fetch_files(&self, kind: Versioned, reference: &str) -> Result<Files> {
        let version = match kind {
            Versioned::Model => fetch_request::Version::Model(reference.to_owned()),
            Versioned::Processor => fetch_request::Version::Processor(reference.to_owned()),
        };
        let begin = |channel| {
            let request = v1::FetchRequest { version: Some(version.clone()) };
            async move { channel::admin(channel).fetch(request).await }
        };
        let mut pieces = self.call_idempotent(begin).await?;

        // The pieces of one file follow each other.
        let mut files: Vec<(String, Vec<u8>)> = Vec::new();
        while let Some(v1::FilePiece { path, data }) = pieces.message().await.map_err(from_status)? {
            match files.last_mut() {
                Some((name, content)) if *name == path => content.extend_from_slice(&data),
                _ => files.push((path, data.to_vec())),
            }
        }
        Ok(files.into_iter().map(|(name, content)| (name, content.into())).collect())
    }
}

impl Plan {
    /// Plans the export of resources, which are in dependency order, by a user with these grants.
    fn of(listed: Vec<Resource>, grants: &[Grant]) -> Result<Plan> {
        let mut plan = Plan::default();
        for resource in listed {
            let Resource { kind, name, .. } = &resource;
            let is_granted = |covers: &dyn Fn(&Grant) -> bool| {
                grants.iter().any(|grant| *grant == Grant::All || covers(grant))
            };

            let spec = match kind.as_str() {
                MapSpec::KIND => {
                    // Without this grant, the cluster has withheld the expressions of the map and its
                    // bindings.
                    if !is_granted(&|grant| matches!(grant, Grant::Read(maps) if maps.matches(name))) {
                        let message = format!("exporting the map `{name}` requires the grant `read:{name}`");
                        return Err(Error::new(Class::Denied, message).hint("nothing was written"));
                    }
                    resource.spec.clone()
                }
                ModelSpec::KIND if resource.status.parse::<ModelStatus>()?.versions.is_empty() => {
                    plan.notes.push(format!("the model `{name}` is left out: it has no version"));
                    continue;
                }
                ModelSpec::KIND => {
                    Json::of(&ModelSpec { aliases: plan.add_versions(Versioned::Model, &resource)? })
                }
                ProcessorSpec::KIND => {
                    // Every user sees all processors, so those of other teams must not stop an export.
                    if !is_granted(&|grant| matches!(grant, Grant::Code(names) if names.matches(name))) {
                        plan.notes.push(format!(
                            "the processor `{name}` is left out: it requires the grant `code`"
                        ));
                        continue;
                    }
                    Json::of(&ProcessorSpec { aliases: plan.add_versions(Versioned::Processor, &resource)? })
                }
                BindingSpec::KIND => Json::of(&plan.portable_binding(&resource)?),
                SourceSpec::KIND | SinkSpec::KIND => resource.spec.clone(),
                ConnectionSpec::KIND
                    if resource.spec.parse::<ConnectionSpec>()?.serves() != Serves::Backups =>
                {
                    resource.spec.clone()
                }
                _ => {
                    plan.notes.push(format!("the {kind} `{name}` is left out: it belongs to this cluster"));
                    continue;
                }
            };

            // A status differs between clusters and over time, and would only disturb diffs.
            let status = Json::of(&serde_json::Map::new());
            plan.resources.push(Resource { spec, status, ..resource });
        }
        Ok(plan)
    }

    /// Adds the versions of a model or a processor. Returns its aliases, with content names.
    fn add_versions(
        &mut self,
        kind: Versioned,
        resource: &Resource,
    ) -> Result<BTreeMap<String, VersionName>> {
        let deployed = kind.versions(resource.clone())?;
        let highest = deployed.contents.keys().next_back().copied();
        let aliases = deployed.aliases.clone();
        let mut planned = PlannedVersions {
            kind,
            name: resource.name.clone(),
            deployed,
            used: highest.into_iter().collect(),
        };

        let mut by_content = BTreeMap::new();
        for (alias, version) in aliases {
            let content = match version {
                VersionName::Number(number) => planned.include(number)?,
                VersionName::Content(content) => content,
            };
            by_content.insert(alias, VersionName::Content(content));
        }
        self.versioned.push(planned);
        Ok(by_content)
    }

    /// The spec of a binding, such that it means the same in another cluster.
    fn portable_binding(&mut self, resource: &Resource) -> Result<BindingSpec> {
        let Resource { name, mut spec, status, .. } = resource.clone().typed::<BindingSpec>()?;
        if let Some(candidate) = &status.candidate {
            self.notes.push(format!("the candidate of the binding `{name}` is left out: {candidate}"));
        }
        let Some(model) = &mut spec.model else { return Ok(spec) };

        let is_its_model =
            |planned: &&mut PlannedVersions| planned.kind == Versioned::Model && planned.name == model.name;
        let Some(planned) = self.versioned.iter_mut().find(is_its_model) else {
            let message =
                format!("exporting the binding `{name}` requires the grant `deploy:{}`", model.name);
            return Err(Error::new(Class::Denied, message).hint("nothing was written"));
        };
        if let Target::Version(number) = model.target {
            model.target = Target::Content(planned.include(number)?);
        }

        // `probabilities[0]` stands for the class that was first when the binding was applied. If a later
        // version has reordered its classes, another cluster would take it for a different one.
        for (column, text) in &mut spec.outputs {
            let Some(held) = status.outputs.get(column) else { continue };
            let Some(class) = held.strip_prefix("probabilities.") else { continue };
            if let Some(position) = planned.classes(status.model_version).iter().position(|one| one == class)
                && text.starts_with("probabilities[")
                && *text != format!("probabilities[{position}]")
            {
                text.clone_from(held);
            }
        }
        Ok(spec)
    }
}

impl PlannedVersions {
    /// Includes a version in the export, and returns its content name.
    fn include(&mut self, number: u32) -> Result<ContentName> {
        let content = self.deployed.contents.get(&number).ok_or_else(|| {
            Error::internal(format!("the {} `{}` has no version {number}", self.kind.kind(), self.name))
        })?;
        self.used.insert(number);
        Ok(*content)
    }

    /// The classes of a version of a model, in its order.
    fn classes(&self, version: Option<u32>) -> &[String] {
        version.and_then(|number| self.deployed.classes.get(&number)).map_or(&[], Vec::as_slice)
    }
}
