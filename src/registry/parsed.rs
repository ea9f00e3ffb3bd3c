//! Parses schemas, and caches the parsed form of stored ones.

use super::error::{Code, RegistryError, Result};
use super::references::resolve;
use super::state::{Definition, Registry};
use balsa_schema::{Schema, Violation};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

/// The text of the cached schemas and their references. The oldest entry is evicted first.
const CACHE_BYTES_MAX: usize = 16 << 20;
/// A parsed schema has a fixed overhead.
const ENTRY_BYTES_MIN: usize = 16 << 10;

static CACHE: Mutex<Cache> = Mutex::new(Cache::new());

/// The key is a definition's address, so entries stay valid even if the log is replaced. The versions that a definition
/// refers to cannot change while it is stored.
struct Cache {
    schemas: BTreeMap<usize, Arc<Schema>>,
    /// With each entry's size. The weak pointer prevents reuse of the address.
    order: VecDeque<(Weak<Definition>, usize)>,
    bytes: usize,
}

impl Cache {
    const fn new() -> Cache {
        Cache { schemas: BTreeMap::new(), order: VecDeque::new(), bytes: 0 }
    }

    fn insert(&mut self, definition: &Arc<Definition>, schema: Arc<Schema>, bytes: usize) {
        if self.schemas.insert(Arc::as_ptr(definition).addr(), schema).is_none() {
            self.order.push_back((Arc::downgrade(definition), bytes));
            self.bytes += bytes;
        }
        while self.bytes > CACHE_BYTES_MAX {
            let Some((oldest, bytes)) = self.order.pop_front() else { break };
            self.schemas.remove(&oldest.as_ptr().addr());
            self.bytes -= bytes;
        }
    }
}

pub(super) fn cached(definition: &Arc<Definition>) -> Option<Arc<Schema>> {
    CACHE.lock().schemas.get(&Arc::as_ptr(definition).addr()).cloned()
}

/// Parses a definition of `registry`, unless it is cached.
pub(super) fn stored(registry: &Registry, definition: &Arc<Definition>) -> Result<Arc<Schema>> {
    if let Some(schema) = cached(definition) {
        return Ok(schema);
    }
    let schema = Arc::new(parse(registry, definition)?);
    let referenced_bytes: usize =
        resolve(registry, definition)?.schemas.iter().map(|referenced| referenced.text.len()).sum();
    let bytes = ENTRY_BYTES_MIN.max(definition.text.len() + referenced_bytes);
    CACHE.lock().insert(definition, schema.clone(), bytes);
    Ok(schema)
}

pub(super) fn parse(registry: &Registry, definition: &Definition) -> Result<Schema> {
    Schema::parse(definition.format, &definition.text, &resolve(registry, definition)?.schemas).map_err(invalid)
}

pub(super) fn invalid(violation: Violation) -> RegistryError {
    Code::InvalidSchema.because(format!("invalid schema: {violation}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_schema::Format;

    #[test]
    fn a_full_cache_evicts_its_oldest_entries() {
        let definition = Definition { format: Format::Avro, text: r#""int""#.into(), references: Vec::new() };
        let (mut cache, schema) = (Cache::new(), Arc::new(parse(&Registry::default(), &definition).unwrap()));
        let all = [(); 3].map(|()| Arc::new(definition.clone()));
        for definition in &all {
            cache.insert(definition, schema.clone(), CACHE_BYTES_MAX / 2);
        }
        assert_eq!(all.map(|one| cache.schemas.contains_key(&Arc::as_ptr(&one).addr())), [false, true, true]);
    }
}
