//! The option `--lookup`, which gives a statement the columns of a row as parameters.
//!
//! For example, `--lookup user=users:17` reads the key 17 of the map `users`, and its column `age` becomes
//! the parameter `:user_age`. `--affinity` gives the part of that key that selects its partition, if it has
//! one. `--lookup user=clicks.user:ann` reads the windows that `clicks` keeps for the `user` Ann instead.

use clap::Args;
use embergrid_base::row::WindowsName;
use embergrid_client::{Client, Statement};
use embergrid_types::{Error, Key, shown_name};

use crate::failure::{Failure, Result};

/// The lookups of a statement.
#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct Lookups {
    /// Read the row KEY from MAP first, and pass each of its columns as the parameter `:NAME_COLUMN`. With
    /// `MAP.ENTITY` in place of MAP, read the features of the entity KEY instead. Can be repeated.
    #[arg(long = "lookup", value_name = "NAME=MAP:KEY", value_parser = parse_lookup)]
    lookups: Vec<Lookup>,
    /// The partition key of the row that `--lookup NAME` reads.
    #[arg(long = "affinity", value_name = "NAME=AFFINITY", value_parser = parse_affinity)]
    affinities: Vec<(String, String)>,
}

#[derive(Clone, Debug)]
struct Lookup {
    name: String,
    map: String,
    key: String,
}

impl Lookups {
    /// Rejects an affinity without its lookup, and a second one for the same lookup.
    pub(super) fn check(&self) -> Result {
        for (at, (name, _)) in self.affinities.iter().enumerate() {
            let reject = |what| {
                Err(Failure::Usage(Error::invalid(format!("`--affinity {}` {what}", shown_name(name)))))
            };
            if !self.lookups.iter().any(|lookup| lookup.name == *name) {
                return reject("names no `--lookup`");
            }
            if self.affinities[..at].iter().any(|(earlier, _)| earlier == name) {
                return reject("is given twice");
            }
        }
        Ok(())
    }

    /// Adds the lookups to a statement. Each key is read by the type of its map. An entity stays a text,
    /// which the node reads.
    pub(super) async fn add_to(&self, client: &Client, mut statement: Statement) -> Result<Statement> {
        for Lookup { name, map, key } in &self.lookups {
            let within = |error: Error| error.within_named("lookup", name);
            let kind = if WindowsName::is_meant_by(map) {
                None
            } else {
                client.map(map).await.map_err(within)?.description().key_kind
            };
            let affinity = self.affinities.iter().find(|(of, _)| of == name).map(|(_, text)| text.as_str());
            statement = statement.lookup(name, map, Key::parse(key, kind, affinity).map_err(within)?);
        }
        Ok(statement)
    }
}

fn parse_lookup(text: &str) -> std::result::Result<Lookup, &'static str> {
    let parts = text.split_once('=').and_then(|(name, row)| Some((name, row.split_once(':')?)));
    let (name, (map, key)) = parts.ok_or("write NAME=MAP:KEY, such as `user=users:17`")?;
    Ok(Lookup { name: name.to_owned(), map: map.to_owned(), key: key.to_owned() })
}

fn parse_affinity(text: &str) -> std::result::Result<(String, String), &'static str> {
    let (name, affinity) = text.split_once('=').ok_or("write NAME=AFFINITY, with the name of a lookup")?;
    Ok((name.to_owned(), affinity.to_owned()))
}
