//! The types of the properties in a JSON Schema. Conditions and `patternProperties` are not considered.

use super::assertions::Types;
use super::graph::{Budget, Id};
use super::JsonSchema;
use crate::{FieldType, FieldTypes, Interrupt, Violation};
use std::collections::{BTreeMap, BTreeSet};

const STEPS_MAX: usize = 1_000_000;
const DEPTH_MAX: usize = 200;

impl JsonSchema {
    pub(crate) fn field_types(&self) -> Result<FieldTypes, Violation> {
        let budget = &mut Budget::new(STEPS_MAX, DEPTH_MAX, Interrupt::default());
        let (mut named, mut other) = (BTreeMap::<&str, Vec<Id>>::new(), Vec::new());
        let (mut pending, mut seen) = (vec![self.graph.root], BTreeSet::new());
        while let Some(id) = pending.pop() {
            let node = &self.graph.nodes[id];
            node.map("properties").iter().for_each(|(name, id)| named.entry(name).or_default().push(*id));
            other.extend(node.single("additionalProperties"));
            let parts = ["allOf", "anyOf", "oneOf"].map(|keyword| node.list(keyword)).concat();
            pending.extend(parts.into_iter().filter(|id| seen.insert(*id)));
        }
        let (root, other) = (self.field_type(&[self.graph.root], budget)?, self.field_type(&other, budget)?);
        let named = named.into_iter().map(|(name, ids)| Ok((name.to_owned(), self.field_type(&ids, budget)?)));
        Ok(FieldTypes { root, other, named: named.collect::<Result<_, Violation>>()? })
    }

    /// Accepts what any of the declarations does. A property without a type is text.
    fn field_type(&self, declarations: &[Id], budget: &mut Budget) -> Result<FieldType, Violation> {
        let mut types = Types::NONE;
        for id in declarations {
            let declared = self.types(*id, budget)?;
            types = if declared == Types::ALL { types } else { types.or(declared) };
        }
        let is_enum = declarations.iter().any(|id| self.graph.nodes[*id].assertions.values.is_some());
        Ok(FieldType {
            null: types.overlaps(Types::NULL),
            boolean: types.overlaps(Types::BOOLEAN),
            number: types.overlaps(Types::NUMBER),
            text: types == Types::NONE || (types.overlaps(Types::STRING) && !is_enum),
            nested: types.overlaps(Types::ARRAY.or(Types::OBJECT)),
            time: None,
        })
    }

    fn types(&self, id: Id, budget: &mut Budget) -> Result<Types, Violation> {
        let node = &self.graph.nodes[id];
        budget.spend(1 + node.assertions.values.as_ref().map_or(0, BTreeMap::len))?;
        budget.enter()?;
        let mut types = node.assertions.types;
        if let Some(values) = &node.assertions.values {
            types = types.and(values.values().map(Types::of).fold(Types::NONE, Types::or));
        }
        for part in node.list("allOf") {
            types = types.and(self.types(*part, budget)?);
        }
        for alternatives in [node.list("anyOf"), node.list("oneOf")].into_iter().filter(|list| !list.is_empty()) {
            let mut any = Types::NONE;
            for alternative in alternatives {
                any = any.or(self.types(*alternative, budget)?);
            }
            types = types.and(any);
        }
        budget.leave();
        Ok(types)
    }
}
