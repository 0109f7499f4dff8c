//! The name by which other maps, queries and retrievals read the windows of a map: `MAP.ENTITY`.

use std::{fmt, str::FromStr};

use embergrid_types::{Error, Result, check_expression_length, check_name, shown_name};

/// Names all windows that one map keeps for one kind of entity, such as `logins.user`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WindowsName {
    /// The map whose events the windows count.
    pub map: String,
    /// The `entity` of its `[rolling]` table or of its `[[context.windows]]` tables, as written there.
    pub entity: String,
}

impl WindowsName {
    /// Whether a text that names either a map or windows, as in the lookup of a query, names windows.
    pub fn is_meant_by(text: &str) -> bool {
        text.contains('.')
    }
}

impl FromStr for WindowsName {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        // The name of a map has no dot, but an entity may be an expression with one.
        let (map, entity) = text.split_once('.').unwrap_or((text, ""));
        if entity.is_empty() {
            return Err(Error::invalid(format!("`{}` is not a name of windows", shown_name(text)))
                .hint("write the map and the entity of its windows, such as `logins.user`"));
        }

        check_name("map", map)?;
        check_expression_length(entity)?;
        Ok(WindowsName { map: map.to_owned(), entity: entity.to_owned() })
    }
}

impl fmt::Display for WindowsName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.map, self.entity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_split_at_its_first_dot() {
        let name: WindowsName = "logins.split_part(host, '.', 1)".parse().unwrap();
        assert_eq!((name.map.as_str(), name.entity.as_str()), ("logins", "split_part(host, '.', 1)"));
        assert_eq!(name.to_string(), "logins.split_part(host, '.', 1)");

        for text in ["", "logins", "logins.", ".user", "log ins.user"] {
            assert!(text.parse::<WindowsName>().is_err(), "{text}");
        }
    }
}
