//! The files of one backup in the directory or the bucket of a connection.

use std::{env, sync::Arc};

use bytes::Bytes;
use embergrid_api::resource::connection::{ConnectionSpec, S3Connection, Serves};
use embergrid_client::BackupStore;
use embergrid_types::{Class, Error, Result, check_local_path};

use crate::{Options, backup_names, files::Store};

const S3_SCHEME: &str = "s3://";
const LOCATIONS: &str = "name a directory, or write `s3://BUCKET/PREFIX`; for another store with the API of S3, also set AWS_ENDPOINT_URL";
const ENVIRONMENT: &str = "the command reads AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION, and for another store than \
                           Amazon's also AWS_ENDPOINT_URL";

/// One backup in a directory of a connection, or under a prefix in S3.
pub struct Archive {
    store: Store,
    /// The URL or the path of the store.
    root: String,
    /// The directory of the backup within the store.
    directory: String,
    /// The hint for errors of the store, if its settings are not those of a connection.
    hint: Option<&'static str>,
}

impl Archive {
    pub(super) fn new(
        options: &Arc<Options>,
        connection: &ConnectionSpec,
        directory: String,
    ) -> Result<Self> {
        let root = match connection {
            ConnectionSpec::S3(s3) => format!("{S3_SCHEME}{}", s3.bucket),
            ConnectionSpec::Files(files) => files.directory.trim_end_matches('/').to_owned(),
            other => other.type_name().to_owned(),
        };
        Ok(Archive { store: Store::open(options, connection)?, root, directory, hint: None })
    }

    /// The backup at `s3://BUCKET/PREFIX`, with the credentials in the environment variables of AWS. None for
    /// a path.
    ///
    /// # Errors
    /// `invalid` if the URL has another scheme or no prefix, or this build lacks the feature `s3`.
    pub fn at_url(location: &str) -> Result<Option<Self>> {
        let Some(rest) = location.strip_prefix(S3_SCHEME) else {
            return check_local_path(location.as_ref()).map(|()| None).map_err(|error| error.hint(LOCATIONS));
        };
        let (bucket, prefix) = rest.trim_end_matches('/').split_once('/').ok_or_else(|| {
            Error::invalid("expected `s3://BUCKET/PREFIX`").hint("give each backup a prefix of its own")
        })?;
        let variable = |names: &[&str]| {
            names.iter().find_map(|name| env::var(name).ok().filter(|value| !value.is_empty()))
        };
        let connection = S3Connection {
            bucket: bucket.to_owned(),
            region: variable(&["AWS_REGION", "AWS_DEFAULT_REGION"]),
            endpoint: variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"]),
            access_key_id: None,
            secret_access_key: None,
            ca: None,
            serves: Serves::Backups,
            paths: None,
        };
        let archive = Archive::new(&Arc::default(), &ConnectionSpec::S3(connection), prefix.to_owned())?;
        Ok(Some(Archive { hint: Some(ENVIRONMENT), ..archive }))
    }

    /// The names of the files and the subdirectories in its directory, sorted.
    pub async fn names(&self) -> Result<Vec<String>> {
        self.store.names(&self.directory).await.map_err(|error| self.explain(error))
    }

    /// The backup in a subdirectory.
    #[must_use]
    pub(super) fn within(&self, name: &str) -> Archive {
        Archive {
            store: self.store.clone(),
            root: self.root.clone(),
            directory: self.path(name),
            hint: self.hint,
        }
    }

    /// Whether its last file has been written.
    pub async fn is_complete(&self) -> Result<bool> {
        Ok(self.store.find(&self.path(Self::CHECKSUMS)).await.map_err(|error| self.explain(error))?.is_some())
    }

    /// The newest complete backup that a schedule has written into its directory.
    pub async fn newest_scheduled(&self) -> Result<Option<Archive>> {
        for name in self.names().await?.iter().rev().filter(|name| backup_names::is_name(name)) {
            let inner = self.within(name);
            if inner.is_complete().await? {
                return Ok(Some(inner));
            }
        }
        Ok(None)
    }

    /// Removes all its files. It stops being complete first, so an interruption leaves no backup that seems
    /// so.
    pub(super) async fn delete(&self) -> Result<()> {
        let mut names = self.names().await?;
        names.sort_by_key(|name| name != Self::CHECKSUMS);
        for name in names {
            self.remove(&name).await?;
        }
        self.store.remove_directory(&self.directory).await
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.directory)
    }

    fn explain(&self, error: Error) -> Error {
        match self.hint {
            Some(hint) if error.class != Class::NotFound => error.hint(hint),
            _ => error,
        }
    }
}

impl BackupStore for Archive {
    fn location(&self) -> String {
        format!("{}/{}", self.root, self.directory)
    }

    async fn read(&self, name: &str) -> Result<Bytes> {
        let read = match self.store.find(&self.path(name)).await {
            Ok(Some(file)) if file.size <= Self::MAX_FILE_BYTES => self.store.read(&file, 0..file.size).await,
            Ok(Some(_)) => Err(Error::invalid(format!(
                "`{}/{name}` is too long for a file of a backup",
                self.location()
            ))),
            Ok(None) => Err(Error::not_found(format!("there is no `{}/{name}`", self.location()))),
            Err(error) => Err(error),
        };
        read.map_err(|error| self.explain(error))
    }

    async fn write(&self, name: &str, content: Bytes) -> Result<()> {
        match self.store.create(&self.path(name), content).await.map_err(|error| self.explain(error))? {
            true => Ok(()),
            false => Err(Error::conflict(format!("another backup has written `{}/{name}`", self.location()))),
        }
    }

    async fn remove(&self, name: &str) -> Result<()> {
        self.store.remove(&self.path(name)).await.map_err(|error| self.explain(error))
    }
}
