//! The payments model, schema and binding that the demo deploys, embedded in the binary.
//!
//! Embedding them lets the demo run from any directory. The schema defines the map of payments, and the
//! binding scores each payment with the model and decides it by rules.

use std::time::Duration;

use bytes::Bytes;
use embergrid_api::admin::Shadow;
#[cfg(test)]
use embergrid_catalog::Manifest;
use embergrid_client::{Client, Deployment, Map};
use embergrid_types::Result;

/// Embeds a file, given its path within the model's version directory.
macro_rules! version_file {
    ($path:literal) => {
        ($path, include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../models/payments/2/", $path)))
    };
}

const MANIFEST: &str =
    include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../models/payments/2/manifest.toml"));
const SCHEMA: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../cluster/payments.schema.toml"));
const BINDING: &str =
    include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../cluster/payments.binding.toml"));
/// Rollout settings that are appended to the binding, so that a guarded rollout is short enough to be
/// watched.
const SHORT_ROLLOUT: &str =
    "[binding.fraud.rollout]\nhold = '10s'\nmin_rows = 500\nexempt = ['decline', 'review']\n";
const MODEL: (&str, &[u8]) = version_file!("model.ubj");
/// A golden sample: an input with its expected output, which every node must reproduce before the deployment.
const SAMPLES: [(&str, &[u8]); 2] =
    [version_file!("test_data_set_0/input_0.pb"), version_file!("test_data_set_0/output_0.pb")];

/// The map that stores the payments.
pub(super) const MAP: &str = "payments";
/// The binding that scores and decides them.
pub(super) const BINDING_NAME: &str = "fraud";
/// The score column that the binding fills.
pub(super) const SCORE: &str = "fraud";
/// The column of the outcome.
pub(super) const DECISION: &str = "decision";
/// The column of the rule that has decided.
pub(super) const RULE: &str = "rule";
/// The column of the reasons: the features that raised the score most. Only payments that are not approved
/// get them.
pub(super) const WHY: &str = "why";
/// The outcome that lets a payment pass.
pub(super) const APPROVE: &str = "approve";
/// The outcome that stops a payment. The third outcome holds it for review.
pub(super) const DECLINE: &str = "decline";

/// The model's file.
pub(super) fn model() -> &'static [u8] {
    MODEL.1
}

/// The model's manifest.
#[cfg(test)]
pub(super) fn manifest() -> Result<Manifest> {
    Manifest::parse("models/payments/2/manifest.toml", MANIFEST)
}

/// Deploys the model, creates the map and binds the two.
pub(super) async fn deploy(client: &Client) -> Result<Map> {
    deploy_with(client, SCHEMA, BINDING).await
}

/// As [`deploy`], but payments expire after `ttl`, and a guarded rollout is short enough to be watched.
pub(super) async fn deploy_for_analysts(client: &Client, ttl: Duration) -> Result<Map> {
    deploy_with(client, &expiring_schema(ttl), &[BINDING, SHORT_ROLLOUT].concat()).await
}

/// The schema with a `ttl`. It is inserted right after the map's header: appended to the file, it would
/// belong to the last section.
fn expiring_schema(ttl: Duration) -> String {
    const HEADER: &str = "[map.payments]";
    SCHEMA.replace(HEADER, &format!("{HEADER}\nttl = '{}s'", ttl.as_secs()))
}

async fn deploy_with(client: &Client, schema: &str, binding: &str) -> Result<Map> {
    let file = |(path, bytes): (&str, &'static [u8])| (path.to_owned(), Bytes::from_static(bytes));
    let deployment = Deployment {
        name: "payments".to_owned(),
        alias: Some("champion".to_owned()),
        manifest: Some(MANIFEST.to_owned()),
        model_file: MODEL.0.to_owned(),
        files: [MODEL].into_iter().chain(SAMPLES).map(file).collect(),
        ..Deployment::default()
    };

    client.deploy(deployment).await?;
    client.create_map(MAP, Some(schema)).await?;
    client.apply_binding(binding).await?;
    client.map(MAP).await
}

/// Adds a candidate that declines at a lower score to the binding of [`deploy_for_analysts`]. It runs as a
/// shadow: its decisions are compared, but not served.
pub(super) async fn shadow_stricter_rules(client: &Client) -> Result<()> {
    let file = BINDING.replace("fraud > 0.9", "fraud > 0.7") + SHORT_ROLLOUT;
    client
        .call(Shadow { binding: BINDING_NAME.to_owned(), file: Some(file), ..Shadow::default() })
        .await
        .map(drop)
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use embergrid_api::resource::{binding::BindingFile, map::MapSpec};

    use super::*;

    #[test]
    fn the_settings_for_analysts_reach_the_map_and_the_binding() {
        let map = MapSpec::parse_file("schema", &expiring_schema(Duration::from_secs(7))).expect("a map");
        assert_eq!(map.expiry.ttl_ms, Some(7_000));

        let binding = BindingFile::parse("binding", &[BINDING, SHORT_ROLLOUT].concat()).expect("a binding");
        assert!(binding.spec.rollout.is_some());
    }

    #[test]
    fn every_golden_sample_is_in_the_binary() {
        let version_dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../models/payments/2");
        for dir in manifest().expect("a manifest").golden.expect("golden samples").dirs {
            for entry in fs::read_dir(version_dir.join(&dir)).expect("a directory") {
                let path = format!("{dir}/{}", entry.expect("an entry").file_name().to_string_lossy());
                assert!(SAMPLES.iter().any(|(name, _)| *name == path), "{path}");
            }
        }
    }
}
