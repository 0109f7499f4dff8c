//! The handler that flushes, takes over or repairs the archive of a map.

use embergrid_api::{admin::FlushArchive, resource::archive::ArchiveStatus};
use embergrid_catalog::ArchiveRequest;
use embergrid_core::archive::DataFile;
use embergrid_types::{Error, Result, shown_name};

use crate::{
    access::{Context, Handle},
    service::Service,
};

impl Handle<FlushArchive> for Service {
    async fn handle(&self, cx: &mut Context, request: FlushArchive) -> Result<ArchiveStatus> {
        let FlushArchive { map: name, continues, discard } = request;
        let map = cx.catalog.map(&name)?.clone();
        map.require_archive()?;

        if continues {
            cx.act.add_details(["takes the archive over".to_owned()]);
        }
        if let Some(path) = &discard {
            cx.act.add_details([format!("discards {}", shown_name(path))]);
            if !DataFile::is_path(path) {
                return Err(Error::invalid(format!("`{}` is no file of an archive", shown_name(path))).hint(
                    "give the path as the error has named it, beginning with `events/` or `changes/`",
                ));
            }
        }

        self.grid
            .flush_archive(&map, ArchiveRequest { continues, discards: Vec::from_iter(discard) })
            .await?;
        self.grid.catalog().archive_status(&map).ok_or_else(|| Error::internal("the archive has no status"))
    }
}
