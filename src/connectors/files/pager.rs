//! Chooses the page requests of a bucket's listing, so that it gets past invalid keys. It does no I/O.
//!
//! S3 allows keys that the `object_store` client rejects, such as `in//a`, and one of them fails its whole
//! page. The page size then shrinks until that key is alone on its page, so that no other key is skipped with
//! it. The listing goes on after that key, and the page size doubles with each good page.

use object_store::{
    Error,
    list::PaginatedListOptions,
    path::{self, PathPart},
};

/// S3's largest page.
const MAX_KEYS: usize = 1_000;

/// The request for one page.
pub(super) struct Pager {
    token: Option<String>,
    /// The key after which the page begins, unless there is a token.
    offset: Option<String>,
    max_keys: usize,
}

impl Pager {
    pub(super) fn new() -> Self {
        Pager { token: None, offset: None, max_keys: MAX_KEYS }
    }

    pub(super) fn options(&self, prefix: &str) -> PaginatedListOptions {
        let offset = if self.token.is_some() {
            None
        } else if self.offset.is_none() && self.max_keys == 1 && !prefix.is_empty() {
            // Asked for one key without an offset, MinIO ends the listing at the directory marker of the
            // prefix.
            Some(prefix.to_owned())
        } else {
            self.offset.clone()
        };
        PaginatedListOptions {
            page_token: self.token.clone(),
            offset,
            max_keys: Some(self.max_keys),
            ..PaginatedListOptions::default()
        }
    }

    /// The request after a page that has this continuation token.
    pub(super) fn advance(self, token: String) -> Self {
        Pager { token: Some(token), max_keys: MAX_KEYS.min(2 * self.max_keys), ..self }
    }

    /// Prepares the next request after a failed page. Returns the key, or the directory with its `/`, that is
    /// skipped, or `None` if the page is only tried again with fewer keys.
    ///
    /// Gives the error back if it has another cause, or if the store has ignored the last offset.
    pub(super) fn recover(&mut self, error: Error) -> Result<Option<String>, Error> {
        let Some(name) = invalid_name(&error) else { return Err(error) };
        if self.max_keys > 1 {
            self.max_keys = self.max_keys.div_ceil(4);
            return Ok(None);
        }

        // All keys in an invalid directory are invalid, so the offset skips them together.
        let offset = Some(if name.ends_with('/') { format!("{name}{}", char::MAX) } else { name.clone() });
        if offset <= self.offset {
            return Err(error);
        }
        self.token = None;
        self.offset = offset;
        Ok(Some(name))
    }
}

/// The key that an error rejects, up to its first invalid segment.
fn invalid_name(error: &Error) -> Option<String> {
    let Error::InvalidPath {
        source: path::Error::EmptySegment { path } | path::Error::BadSegment { path, .. },
    } = error
    else {
        return None;
    };
    let valid_segments =
        path.split('/').take_while(|name| !name.is_empty() && PathPart::parse(name).is_ok()).count();
    Some(path.split_inclusive('/').take(valid_segments + 1).collect())
}

#[cfg(test)]
mod tests {
    use object_store::path::Path;

    use super::*;

    #[test]
    fn only_invalid_keys_are_skipped() {
        let valid = Vec::from_iter((0..3_000).map(|number| format!("in/{number:04}")));
        let mut keys = Vec::from(["in/\t", "in/0700\r", "in/0700\r\r", "in/z/../a"].map(String::from));
        keys.extend(valid.iter().flat_map(|key| [key.clone(), key.replace('/', "//")]));
        keys.sort();

        let mut pager = Pager::new();
        let mut listed = Vec::new();
        let mut skipped = Vec::new();
        for requests in 0.. {
            assert!(requests < 100);
            let PaginatedListOptions { page_token, offset, max_keys, .. } = pager.options("in/");
            let after = page_token.or(offset).unwrap_or_default();
            let page = keys.iter().filter(|key| **key > after).take(max_keys.unwrap());
            match page.map(Path::parse).collect::<Result<Vec<_>, _>>() {
                Ok(page) => {
                    let Some(last) = page.last() else { break };
                    pager = pager.advance(last.to_string());
                    listed.extend(page.iter().map(Path::to_string));
                }
                Err(error) => skipped.extend(pager.recover(error.into()).unwrap()),
            }
        }

        assert_eq!(listed, valid);
        assert_eq!(skipped, ["in/\t", "in//", "in/0700\r", "in/0700\r\r", "in/z/../"]);
    }

    #[test]
    fn a_key_that_returns_ends_the_listing() {
        let mut pager = Pager::new();
        assert!((0..10).any(|_| pager.recover(Path::parse("a\r").unwrap_err().into()).is_err()));
    }
}
