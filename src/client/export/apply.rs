//! Applies resources together with the versions of models and processors that an export has for them.
//!
//! Deploying a version and applying resources are separate changes of a cluster. So that a directory with a
//! mistake changes nothing, everything is checked before the first of them:
//!
//! 1. Each file of a version must have its hash, whether or not the cluster has that version.
//! 2. A node loads each model that the cluster lacks, which must have the fingerprint of its directory.
//! 3. A dry run of the apply takes those versions as deployed.
//!
//! Only then are the versions deployed, without an alias, and the resources applied in one step. If that is
//! interrupted, applying the directory again deploys only the rest.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use embergrid_api::{
    admin::{Apply, AssumedVersion},
    resource::{Applied, Outcome, version::ContentName},
};
use embergrid_types::{Class, Digest, Error, Result};

use super::{
    Files, Versioned, Versions, blocking,
    directory::{ExportedVersions, read_export, read_version},
};
use crate::{
    Client, Deployment,
    shorthands::Upload,
    wire::{MANIFEST_FILE, MODULE_FILE},
};

/// A version of an export that has to be deployed.
struct Lacking {
    kind: Versioned,
    name: String,
    content: ContentName,
    directory: PathBuf,
    /// Whether the cluster has no model or processor of that name.
    is_new_resource: bool,
}

impl Client {
    /// Makes an apply whose documents were read from `paths`. If one of those is the directory of an
    /// [export](Self::export), the versions in it that the cluster lacks are deployed first. Applying the
    /// same directory again deploys nothing, and a dry run changes nothing.
    ///
    /// # Errors
    /// Those of [`Apply`] and of [`deploy`](Self::deploy); `invalid` if a file of a version is missing, or
    /// has changed since its export.
    pub async fn apply_with_versions(&self, request: Apply, paths: &[PathBuf]) -> Result<Vec<Applied>> {
        let mut lacking = Vec::new();
        for path in paths {
            let path = path.clone();
            for exported in blocking(move || read_export(&path)).await? {
                lacking.extend(self.lacking_versions(exported).await?);
            }
        }
        if lacking.is_empty() {
            return Ok(self.call(request).await?.applied);
        }

        let mut assumed = Vec::new();
        for version in &lacking {
            assumed.push(self.check_version(version).await?);
        }
        let mut report = self.call(Apply { dry_run: true, assumed, ..request.clone() }).await?.applied;

        let mut events = Vec::new();
        if request.dry_run {
            for version in &lacking {
                events.push(format!("{} would be deployed", version.directory.display()));
            }
        } else {
            for version in &lacking {
                let number = self.deploy_version(version).await?;
                events.push(format!("{} was deployed as version {number}", version.directory.display()));
            }
            report = self.call(request).await?.applied;
        }

        // The cluster has compared each resource with one that had these versions already.
        for (version, event) in lacking.iter().zip(events) {
            let is_its = |applied: &&mut Applied| {
                applied.resource.kind == version.kind.kind() && applied.resource.name == version.name
            };
            if let Some(applied) = report.iter_mut().find(is_its) {
                applied.outcome = if version.is_new_resource { Outcome::Created } else { Outcome::Changed };
                applied.changes.push(event);
            }
        }
        Ok(report)
    }

    /// The versions of one model or processor that have to be deployed, in that order.
    async fn lacking_versions(&self, exported: ExportedVersions) -> Result<Vec<Lacking>> {
        let ExportedVersions { kind, name, versions } = exported;
        let (deployed, is_new_resource) = match self.resource(kind.kind(), &name).await {
            Ok(resource) => (kind.versions(resource)?, false),
            Err(error) if error.class == Class::NotFound => (Versions::default(), true),
            Err(error) => return Err(error),
        };

        let latest = versions.last().map(|(content, _)| *content);
        let mut highest = deployed.contents.values().next_back().copied();
        let mut lacking = Vec::new();
        for (content, directory) in versions {
            // A reference without `@` selects the highest version. So if the cluster has the export's latest
            // below another one, as when an older export is applied to go back, that is deployed again.
            let is_present = if Some(content) == latest {
                highest == latest
            } else {
                deployed.contents.values().any(|known| *known == content)
            };
            if !is_present {
                highest = Some(content);
                lacking.push(Lacking { kind, name: name.clone(), content, directory, is_new_resource });
            }
        }
        Ok(lacking)
    }

    /// Checks that the files of a version are what its directory is named after, and describes it for a dry
    /// run. The hashes beside the files cannot show that, because they may have been changed with them.
    async fn check_version(&self, version: &Lacking) -> Result<AssumedVersion> {
        let files = version.read().await?;
        let (content, assumed) = match version.kind {
            Versioned::Model => {
                let described = self.upload(version.deployment(files)?, Upload::DryRun).await;
                let described = described.map_err(|error| error.within(version.directory.display()))?;
                let content = ContentName::from_digits(&described.fingerprint);
                (content, AssumedVersion::Model { description: described.description })
            }
            Versioned::Processor => {
                let module = file(&files, MODULE_FILE, &version.directory)?;
                let digest = Digest::of(&module);
                let name = version.name.clone();
                (
                    Some(ContentName(digest)),
                    AssumedVersion::Processor { name, digest, bytes: module.len() as u64 },
                )
            }
        };

        if content != Some(version.content) {
            let message =
                format!("`{}` holds another version than its name says", version.directory.display());
            return Err(Error::invalid(message).hint(
                "nothing was changed; restore it from version control, or export again with this release",
            ));
        }
        Ok(assumed)
    }

    /// Deploys a version, and returns its number.
    async fn deploy_version(&self, version: &Lacking) -> Result<u32> {
        let files = version.read().await?;
        let number = match version.kind {
            Versioned::Model => {
                self.deploy(version.deployment(files)?).await.map(|deployed| deployed.version)
            }
            Versioned::Processor => {
                let module = file(&files, MODULE_FILE, &version.directory)?;
                self.deploy_processor(&version.name, module, None).await.map(|deployed| deployed.version)
            }
        };
        number.map_err(|error| error.within(version.directory.display()))
    }
}

impl Lacking {
    /// Reads its files. They are read for each step, so that only one version is in memory at a time.
    async fn read(&self) -> Result<Files> {
        let directory = self.directory.clone();
        blocking(move || read_version(&directory)).await
    }

    fn deployment(&self, mut files: Files) -> Result<Deployment> {
        let manifest = file(&files, MANIFEST_FILE, &self.directory)?;
        files.retain(|(name, _)| name != MANIFEST_FILE);
        let manifest = Some(String::from_utf8_lossy(&manifest).into_owned());
        Ok(Deployment { name: self.name.clone(), manifest, files, ..Deployment::default() })
    }
}

/// The content of one file of the version in `directory`.
fn file(files: &Files, name: &str, directory: &Path) -> Result<Bytes> {
    let found = files.iter().find(|(file, _)| file == name).map(|(_, content)| content.clone());
    found.ok_or_else(|| {
        Error::invalid(format!("the checksums in `{}` do not list `{name}`", directory.display()))
            .hint("restore them from version control, or export again")
    })
}
