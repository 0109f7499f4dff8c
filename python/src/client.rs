//! The native half of the Python client: connecting, SQL, administrative calls, models and predictions.
//!
//! Each method wraps a call of the Rust SDK in a lazy [`Call`]. The Python package waits for it or awaits it,
//! so the blocking and the asynchronous client share this code.

use std::{path::PathBuf, time::Duration};

use bytes::Bytes;
use embergrid_base::row::Column;
use embergrid_client::{
    Deployment, Error, Kind, Options, Output, Result, Scalar, Schema, Tls, TokenSource, Values,
    resource::Json,
};
use embergrid_types::SchemaId;
use pyo3::prelude::*;

use crate::{
    backfill,
    columns::{InputColumn, OutputColumn, Packer},
    describe::{BindingInfo, ModelInfo},
    map::Map,
    processor::job_json,
    progress::Progress,
    runtime::{Call, ForkSafe},
    sql::{Dicts, SqlRows, Statement, transpose},
    token::SuppliedToken,
};

/// The connection settings, read from Python's `embergrid._settings.Settings`.
#[derive(FromPyObject)]
pub(crate) struct Settings {
    addresses: Vec<String>,
    timeout: Duration,
    token: Option<String>,
    token_file: Option<PathBuf>,
    /// The trusted CA certificates in PEM, or `system`. Without it, TLS is off.
    ca: Option<String>,
    /// The client's certificate and private key, for mutual TLS.
    identity: Option<(String, String)>,
}

impl Settings {
    fn tls(&self) -> Result<Option<Tls>> {
        let tls = match self.ca.as_deref() {
            None => return Ok(None),
            Some("system") => Tls::trusting_system(),
            Some(authorities) => Tls::trusting(authorities).map_err(|error| error.within("ca"))?,
        };
        match &self.identity {
            Some((certificate, key)) => tls.with_identity(certificate, key).map(Some),
            None => Ok(Some(tls)),
        }
    }
}

/// Creates a client. With `lazy`, it connects only when it is first used.
#[pyfunction]
pub(crate) fn connect(settings: Settings, supplied: Option<&SuppliedToken>, lazy: bool) -> Call {
    let supplied = supplied.map(SuppliedToken::source);
    Call::new(async move {
        let tls = settings.tls()?;
        let fixed = settings.token.as_deref().map(str::parse).transpose()?;
        let token = supplied.or(fixed.map(TokenSource::Fixed)).or(settings.token_file.map(TokenSource::File));

        let options = Options { tls, token, timeout: settings.timeout, ..Options::new(settings.addresses) };
        let client = match lazy {
            true => embergrid_client::Client::new(options)?,
            false => embergrid_client::Client::with_options(options).await?,
        };
        Ok(Client(ForkSafe::new(client)))
    })
}

#[pyclass(frozen)]
pub(crate) struct Client(ForkSafe<embergrid_client::Client>);

#[pymethods]
impl Client {
    fn close(&self) -> Call {
        let client = self.0.clone();
        Call::new(async move {
            client.close().await;
            Ok(())
        })
    }

    fn map(&self, name: String) -> Call {
        let client = self.0.clone();
        Call::new(async move {
            let map = client.map(&name).await?;
            Ok(Map { map: ForkSafe::new(map), client: ForkSafe::new(client) })
        })
    }

    fn sql(&self, statement: &Statement) -> Call {
        let client = self.0.clone();
        let statement = statement.0.clone();
        Call::new(async move { client.sql(statement).await.map(SqlRows::new) })
    }

    /// Gives the models and all rows in one call, so that an event loop is woken once.
    fn sql_dicts(&self, statement: &Statement) -> Call {
        let client = self.0.clone();
        let statement = statement.0.clone();
        Call::new(async move {
            let rows = client.sql(statement).await?;
            Ok((rows.models().to_vec(), Dicts::collect(rows).await?))
        })
    }

    /// Gives the columns of the result, without rows.
    fn sql_columns(&self, statement: &Statement) -> Call {
        let client = self.0.clone();
        let statement = statement.0.clone();
        Call::new(async move { Ok(transpose(&client.sql_columns(statement).await?, &[])) })
    }

    /// Makes an administrative call. Its request and its reply are JSON.
    fn call(&self, name: String, request: String) -> Call {
        let client = self.0.clone();
        Call::new(async move { client.call_json(&name, request).await })
    }

    /// Makes the call `Apply`, after deploying the versions that exports among `paths` have and the cluster
    /// lacks. Gives the list of results as JSON.
    fn apply(&self, request: String, paths: Vec<PathBuf>) -> Call {
        let client = self.0.clone();
        Call::new(async move {
            let request = Json::parse_str(&request)
                .map_err(|_| Error::invalid("an argument of `apply` has the wrong type"))?;
            Ok(Json::of(&client.apply_with_versions(request, &paths).await?).to_string())
        })
    }

    /// Gives the files that were written, those that were removed, and the notes.
    fn export(&self, directory: PathBuf) -> Call {
        let client = self.0.clone();
        Call::new(async move {
            let exported = client.export(&directory).await?;
            Ok((exported.files, exported.removed, exported.notes))
        })
    }

    fn fetch_model(&self, model: String, directory: PathBuf) -> Call {
        let client = self.0.clone();
        Call::new(async move { client.fetch_model(&model, &directory).await })
    }

    fn deploy_processor(&self, name: String, module: &[u8], alias: Option<String>) -> Call {
        let client = self.0.clone();
        let module = Bytes::copy_from_slice(module);
        Call::new(async move { Ok(client.deploy_processor(&name, module, alias.as_deref()).await?.version) })
    }

    /// Gives the job once it no longer runs.
    fn wait_for_job(&self, job: u32, progress: &Progress) -> Call {
        let client = self.0.clone();
        let progress = progress.share();
        Call::new(
            async move { backfill::wait(&client, client.job(job).await?, &progress).await.map(job_json) },
        )
    }

    /// Drops a map. It first deletes the map's bindings (each ties a model to the map), which would block
    /// that.
    fn drop_map(&self, name: String) -> Call {
        let client = self.0.clone();
        Call::new(async move {
            for binding in client.describe(&name).await?.bindings {
                client.delete_binding(&binding.name).await?;
            }
            client.drop_map(&name).await
        })
    }

    fn bindings(&self) -> Call {
        let client = self.0.clone();
        Call::new(
            async move { Ok(Vec::from_iter(client.bindings().await?.into_iter().map(BindingInfo::from))) },
        )
    }

    fn model(&self, name: String) -> Call {
        let client = self.0.clone();
        Call::new(async move { client.model(&name).await.map(ModelInfo::from) })
    }

    /// Deploys a model. `reference` names the file with the reference rows for drift reports, and says
    /// whether the deployment goes on if they are unfit. Gives the version's number, whether it is new, and
    /// the node's remark about drift reports or an empty text.
    fn deploy(
        &self,
        name: String,
        manifest: String,
        model_file: String,
        files: Vec<(String, Vec<u8>)>,
        reference: Option<(String, bool)>,
    ) -> Call {
        let client = self.0.clone();
        let files = files.into_iter().map(|(path, content)| (path, content.into())).collect();
        let (reference, is_reference_optional) = reference.unzip();
        let model = Deployment {
            name,
            manifest: Some(manifest),
            model_file,
            files,
            reference,
            is_reference_optional: is_reference_optional.unwrap_or_default(),
            ..Deployment::default()
        };
        Call::new(async move {
            let deployed = client.deploy(model).await?;
            Ok((deployed.version, deployed.is_new, deployed.drift.unwrap_or_default()))
        })
    }

    fn set_alias(&self, name: String, alias: String, version: u32, force: bool) -> Call {
        let client = self.0.clone();
        Call::new(async move { Ok(client.set_alias_with(&name, &alias, version, force).await?.changes) })
    }

    /// Gives an `Explanation` as JSON. The rows are as for `predict`.
    fn explain(
        &self,
        model: String,
        score: String,
        rows: usize,
        columns: Vec<(String, InputColumn)>,
        kinds: Vec<String>,
    ) -> Call {
        let client = self.0.clone();
        Call::new(async move {
            let (schema, packed) = pack_features(rows, columns, kinds).await?;
            Ok(Json::of(&client.explain(&model, Some(&score), &schema, packed).await?).to_string())
        })
    }

    /// Gives a column `output[index]` for each element of each output. `kinds` has the type of each column.
    fn predict(
        &self,
        model: String,
        rows: usize,
        columns: Vec<(String, InputColumn)>,
        kinds: Vec<String>,
    ) -> Call {
        let client = self.0.clone();
        Call::new(async move {
            let (schema, packed) = pack_features(rows, columns, kinds).await?;
            let prediction = client.predict(&model, &schema, packed).await?;
            Ok(Vec::from_iter(prediction.outputs.iter().flat_map(elements)))
        })
    }
}

/// Packs the rows of a frame by a schema of its columns, which have the types `kinds`.
async fn pack_features(
    rows: usize,
    columns: Vec<(String, InputColumn)>,
    kinds: Vec<String>,
) -> Result<(Schema, Vec<Bytes>)> {
    let declared =
        columns.iter().zip(kinds).map(|((name, _), kind)| Ok(Column::feature(name, kind.parse()?)));
    let schema = Schema::new(SchemaId(1), declared.collect::<Result<_>>()?)?;

    let packer = Packer::new(&schema, columns)?;
    let mut packed = Vec::with_capacity(rows);
    for row in 0..rows {
        packed.push(packer.pack(row).map_err(|error| error.within(format_args!("row {row}")))?);
        tokio::task::consume_budget().await;
    }
    Ok((schema, packed))
}

/// Splits a model's output, whose values are in row-major order, into one column for each element.
fn elements(output: &Output) -> Vec<OutputColumn> {
    let (kind, values): (_, Vec<_>) = match &output.values {
        Values::F32(values) => (Kind::F32, values.iter().copied().map(Scalar::F32).collect()),
        Values::F64(values) => (Kind::F64, values.iter().copied().map(Scalar::F64).collect()),
        Values::I64(values) => (Kind::I64, values.iter().copied().map(Scalar::I64).collect()),
        Values::Bool(values) => (Kind::Bool, values.iter().copied().map(Scalar::Bool).collect()),
        Values::Str(values) => (Kind::Str, values.iter().map(|text| Scalar::Str(text)).collect()),
    };

    let width = output.labels.len();
    let element = |at| {
        OutputColumn::new(
            &format!("{}[{at}]", output.name),
            kind,
            values.iter().skip(at).step_by(width).copied(),
        )
    };
    (0..width).map(element).collect()
}
