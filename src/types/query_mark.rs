//! The mark that tells a search query from a document, for models that embed the two differently.

/// Begins a text that a model is to read as a search query. SQL's `AS_QUERY` adds it, and a model's tokenizer
/// replaces it with the prompt of queries.
///
/// The mark travels in the text, so that a model has the same features on every interface, whatever its
/// prompts are. U+FDD0 is a noncharacter: Unicode reserves it for such uses, and documents do not have it.
pub const QUERY_MARK: &str = "\u{fdd0}query:";
