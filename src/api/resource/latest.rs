//! The table `rolling.latest` of a map's spec, which asks for a second map with the newest event of each
//! entity, such as a card.
//!
//! `LatestSpec::check` validates what the user has written, and turns it into the [`Latest`] that the
//! cluster stores. `LatestSpec::of` converts that back.

use embergrid_base::row::{
    Expiry, MAX_COLUMNS, duration,
    latest::{Latest, SILENT},
    rolling_file::MAX_DAYS,
};
use embergrid_types::{Error, Result, check_name, shown_name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{SpecError, map::Checked, rolling::RollingSpec};

/// A second map with one row for each entity, which has the values of its newest event. The grid creates and
/// writes it, and clients only read it. It can gain columns and take another `silent_after` or
/// `forget_after`. For any other change, delete that map first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LatestSpec {
    /// The name of the second map. Its key is the entity.
    pub map: String,
    /// The columns and scores to copy. The event time is always copied. Window features are rejected, because
    /// a copy would not follow the time: a query reads them with `JOIN windows('MAP.ENTITY')`.
    #[serde(default)]
    pub columns: Vec<String>,
    /// Adds the column `silent`, which is true while the entity has had no event for this long, such as `5m`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_after: Option<String>,
    /// An entity's row expires after this long without an event, such as `30d`. By default it does not
    /// expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forget_after: Option<String>,
}

impl LatestSpec {
    pub(super) fn of(latest: &Latest) -> LatestSpec {
        let time = |ms: u64| duration::format(ms.cast_signed());
        LatestSpec {
            map: latest.map.clone(),
            columns: latest.columns.clone(),
            silent_after: latest.silent_after_ms.map(time),
            forget_after: latest.forget_after_ms.map(time),
        }
    }

    /// Checks everything but the existence of the columns: only the catalog, the cluster's metadata, knows
    /// those that the grid adds.
    pub(super) fn check(&self, rolling: &RollingSpec) -> Checked<Latest> {
        check_name("map", &self.map).map_err(SpecError::at("rolling.latest.map"))?;
        let columns = self.check_columns(rolling).map_err(SpecError::at("rolling.latest.columns"))?;

        let silent_after = self.silent_after.as_deref().map(parse_silence).transpose();
        let silent_after_ms = silent_after.map_err(SpecError::at("rolling.latest.silent_after"))?;
        let forget_after = self.forget_after.as_deref().map(|text| parse_lifetime(text, silent_after_ms));
        let forget_after_ms =
            forget_after.transpose().map_err(SpecError::at("rolling.latest.forget_after"))?;

        Ok(Latest { map: self.map.clone(), columns, silent_after_ms, forget_after_ms })
    }

    /// Checks the listed columns, and returns those to copy: the event time, and then the others.
    fn check_columns(&self, RollingSpec { entity, time, .. }: &RollingSpec) -> Result<Vec<String>> {
        if self.columns.len() > MAX_COLUMNS {
            return Err(Error::invalid(format!("`columns` lists more than {MAX_COLUMNS} columns")));
        }

        let mut columns = vec![time.clone()];
        for name in self.columns.iter().filter(|name| *name != time) {
            if name == entity {
                return Err(Error::invalid(format!("`{entity}` is the key of the map `{}`", self.map))
                    .hint("leave it out of `columns`"));
            }
            if columns.contains(name) {
                return Err(Error::invalid(format!("`columns` lists `{}` twice", shown_name(name))));
            }
            columns.push(name.clone());
        }

        if columns.iter().chain([entity]).any(|name| name == SILENT) {
            return Err(Error::invalid(format!("the map `{}` reserves the name `{SILENT}`", self.map))
                .hint("copy that value through a computed column of another name"));
        }
        Ok(columns)
    }
}

fn parse_silence(text: &str) -> Result<u64> {
    match duration::parse(text, MAX_DAYS)? {
        0 => Err(Error::invalid("every entity would be silent at once").hint("write for example \"5m\"")),
        ms => Ok(ms.unsigned_abs()),
    }
}

/// Parses `forget_after`, which must be longer than `silent_after` if that is set.
fn parse_lifetime(text: &str, silent_after_ms: Option<u64>) -> Result<u64> {
    let ms = Expiry::parse_ms(text)?;
    if Some(ms) > silent_after_ms {
        return Ok(ms);
    }
    Err(Error::invalid("an entity would be forgotten before it is silent")
        .hint("make `forget_after` longer than `silent_after`"))
}
