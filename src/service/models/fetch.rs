//! Hands out the files of a deployed version of a model or an entry processor.
//!
//! A model's file reveals more than its scores do, and its reference data has a few of the rows that it was
//! deployed with. So fetching takes the grant that deploying takes, and the audit log records every fetch.

use bytes::Bytes;
use embergrid_api::resource::{Json, toml_document};
use embergrid_catalog::{Action, Blob, Manifest};
use embergrid_client::wire::{MANIFEST_FILE, MODULE_FILE};
use embergrid_node::budget::Reservation;
use embergrid_types::{Error, Result, shown_name, unversioned};

use crate::{
    access::{Caller, audit::detail},
    service::Service,
};

/// The name of a fetch in the audit log.
const FETCH: &str = "Admin/Fetch";

/// The files of one version.
pub struct Fetched {
    /// The name and the content of each file.
    pub files: Vec<(String, Bytes)>,
    /// Their memory, which must be held until they are sent.
    pub memory: Reservation,
}

impl Service {
    /// The manifest of the model version that `reference` selects, and the files that it names. With `only`,
    /// just the file of that name.
    ///
    /// # Errors
    /// `not_found` for an unknown version or file; `unavailable` if no node that is up has a file.
    pub async fn fetch_model(&self, caller: &Caller, reference: &str, only: Option<&str>) -> Result<Fetched> {
        let mut act = caller.begin(FETCH, Action::Deploy(unversioned(reference)), &shown_name(reference))?;
        let catalog = self.grid.catalog();
        act.add_details(detail::model(&catalog, reference));
        act.add_details(only.map(shown_name));

        let work = async {
            let version = catalog.select_model(reference)?;
            let memory = self.request_memory(caller);
            let content =
                self.read_blob(Blob { digest: version.digest, bytes: version.bytes }, &memory).await?;
            let manifest = Manifest::of(version, &content);
            let text = toml_document(&Json::of(&manifest))?;

            let mut files = vec![(manifest.file, content)];
            if let Some((name, blob)) = manifest.reference.zip(version.reference) {
                files.push((name, self.read_blob(blob, &memory).await?));
            }
            files.push((MANIFEST_FILE.to_owned(), text.into()));

            if let Some(name) = only {
                files.retain(|(file, _)| file == name);
                if files.is_empty() {
                    return Err(Error::not_found(format!("the version has no file `{}`", shown_name(name)))
                        .hint(format!("its `{MANIFEST_FILE}` names the others")));
                }
            }
            Ok(Fetched { files, memory })
        };
        let fetched = work.await;
        act.end(fetched.as_ref().err()).await;
        fetched
    }

    /// The module of the processor version that `reference` selects. It fails like
    /// [`fetch_model`](Self::fetch_model).
    pub async fn fetch_processor(&self, caller: &Caller, reference: &str) -> Result<Fetched> {
        let action = Action::DeployProcessor(unversioned(reference));
        let mut act = caller.begin(FETCH, action, &format!("processor {}", shown_name(reference)))?;
        let catalog = self.grid.catalog();
        act.add_details(detail::processor(&catalog, reference));

        let work = async {
            let version = catalog.processors().select(reference)?;
            let memory = self.request_memory(caller);
            let module = self.read_blob(version.module, &memory).await?;
            Ok::<_, Error>(Fetched { files: vec![(MODULE_FILE.to_owned(), module)], memory })
        };
        let fetched = work.await;
        act.end(fetched.as_ref().err()).await;
        fetched
    }

    async fn read_blob(&self, blob: Blob, memory: &Reservation) -> Result<Bytes> {
        memory.take(blob.bytes as usize)?;
        self.grid.model_bytes(blob.digest).await
    }
}
