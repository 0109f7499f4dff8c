//! The table `rolling.latest` of a map's spec.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{SpecError, map::Checked, rolling::RollingSpec};
use embergrid_base::{
    row::{
        MAX_COLUMNS, duration,
        latest::{Latest, SILENT},
        rolling_file::MAX_DAYS,
    },
    types::{Error, Result, check_name, shown_name},
};

/// A second map with one row for each entity, which has the values of its newest event. The grid creates and writes it, and clients
/// only read it. It can gain columns and take another `silent_after`. For any other change, delete that map first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LatestSpec {
    /// The name of that map. Its key is the entity.
    pub map: String,
    /// The columns, features and scores that it copies. It always has the event time.
    #[serde(default)]
    pub columns: Vec<String>,
    /// Adds the column `silent`: true after so long without an event, such as `5m`, and false again with the next one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_after: Option<String>,
}

impl LatestSpec {
    pub(super) fn of(latest: &Latest) -> LatestSpec {
        LatestSpec {
            map: latest.map.clone(),
            columns: latest.columns.clone(),
            silent_after: latest.silent_after_ms.map(|ms| duration::format(ms.cast_signed())),
        }
    }

    /// Checks everything but the existence of the columns: only the catalog knows the derived ones.
    pub(super) fn check(&self, rolling: &RollingSpec) -> Checked<Latest> {
        check_name("map", &self.map).map_err(SpecError::at("rolling.latest.map"))?;
        let columns = self.check_columns(rolling).map_err(SpecError::at("rolling.latest.columns"))?;
        let silent_after = self.silent_after.as_deref().map(parse_silence).transpose();
        let silent_after_ms = silent_after.map_err(SpecError::at("rolling.latest.silent_after"))?;
        Ok(Latest { map: self.map.clone(), columns, silent_after_ms })
    }

    /// The event time, and then the other listed columns.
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
