//! The media type and metadata that accompany a payload.

use std::{collections::HashMap, sync::Arc};

/// Returns the total length of all keys and values.
pub(crate) fn text_bytes(texts: &HashMap<String, String>) -> usize {
    texts.iter().map(|(key, value)| key.len() + value.len()).sum()
}

/// A payload's media type and metadata, which are opaque to the router. They are allocated once,
/// when a request or frame is decoded, and clones share that allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Headers {
    /// `None` if both are empty, as in most calls.
    parts: Option<Arc<Parts>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Parts {
    content_type: String,
    metadata: HashMap<String, String>,
}

impl Headers {
    /// Creates headers. Does not allocate if both arguments are empty.
    pub fn new(content_type: String, metadata: HashMap<String, String>) -> Self {
        let is_empty = content_type.is_empty() && metadata.is_empty();
        let parts = || Arc::new(Parts { content_type, metadata });
        Self { parts: (!is_empty).then(parts) }
    }

    /// Returns the total length of the media type and the metadata.
    pub(crate) fn bytes(&self) -> usize {
        self.parts.as_ref().map_or(0, |parts| parts.content_type.len() + text_bytes(&parts.metadata))
    }

    /// Returns the media type, which may be empty.
    pub fn content_type(&self) -> &str {
        self.parts.as_ref().map_or("", |parts| &parts.content_type)
    }

    /// Iterates over the metadata in arbitrary order.
    pub fn metadata(&self) -> impl Iterator<Item = (&str, &str)> {
        let metadata = self.parts.iter().flat_map(|parts| &parts.metadata);
        metadata.map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Returns the metadata value for `key`.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.parts.as_ref()?.metadata.get(key).map(String::as_str)
    }

    /// Sets a metadata entry. Existing clones are not affected.
    pub fn insert(&mut self, key: String, value: String) {
        Arc::make_mut(self.parts.get_or_insert_default()).metadata.insert(key, value);
    }

    /// Removes a metadata entry. Existing clones are not affected.
    pub fn remove(&mut self, key: &str) {
        if let Some(parts) = &mut self.parts {
            Arc::make_mut(parts).metadata.remove(key);
        }
    }

    /// Returns the media type and metadata, copying them only if they are shared.
    pub fn into_parts(self) -> (String, HashMap<String, String>) {
        let Parts { content_type, metadata } = self.parts.map(Arc::unwrap_or_clone).unwrap_or_default();
        (content_type, metadata)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn insert_does_not_affect_earlier_clone() {
        let mut headers = Headers::new("text/plain".to_owned(), HashMap::new());
        let before = headers.clone();
        headers.insert("k".to_owned(), "v".to_owned());
        assert_eq!(
            (headers.content_type(), headers.get("k"), before.get("k")),
            ("text/plain", Some("v"), None)
        );
        assert_eq!(headers.metadata().collect::<Vec<_>>(), [("k", "v")]);
        assert_eq!(
            headers.into_parts(),
            ("text/plain".to_owned(), [("k".to_owned(), "v".to_owned())].into())
        );
        assert_eq!(Headers::new(String::new(), HashMap::new()), Headers::default());
    }
}
