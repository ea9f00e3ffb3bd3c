//! Validates records with `boon`. It gets the graph, not the user's text, so it resolves no reference of a user, and its
//! work on a record can be bounded beforehand.

use super::assertions::{is_multiple, Types};
use super::graph::{Budget, Graph, Id, Node, Uncertain};
use super::parse::ROOT_URL;
use super::text::{shorten, within};
use super::Violation;
use boon::{
    CompileError, Compiler, Draft, ErrorKind, InstanceToken, SchemaIndex, Schemas, SchemeUrlLoader, ValidationError,
};
use serde_json::{json, Value};

const STEPS_PER_RECORD: usize = 100_000;
const STEPS_PER_BYTE: usize = 8;
/// The validator has large frames; this many fit a stack of 2 MiB in an unoptimised build.
const DEPTH_MAX: usize = 72;

pub struct Validator {
    schemas: Schemas,
    root: SchemaIndex,
}

impl Validator {
    pub fn compile(graph: &Graph) -> Result<Validator, Violation> {
        let mut compiler = Compiler::new();
        compiler.set_default_draft(Draft::V2020_12);
        // The default loader reads files; this one knows no scheme.
        compiler.use_loader(Box::new(SchemeUrlLoader::new()));
        let nodes: Value = graph.nodes.iter().enumerate().map(|(id, node)| (id.to_string(), to_schema(node))).collect();
        compiler.add_resource(ROOT_URL, json!({ "$defs": nodes })).map_err(unusable)?;
        let mut schemas = Schemas::new();
        let mut compile = |id| compiler.compile(&url_of(id), &mut schemas).map_err(unusable);
        // Children first: one call takes time quadratic in the subschemas that are new to it.
        for id in (0..graph.nodes.len()).rev() {
            compile(id)?;
        }
        let root = compile(graph.root)?;
        Ok(Validator { schemas, root })
    }

    pub fn validate(&self, record: &Value) -> Result<(), Violation> {
        let Err(error) = self.schemas.validate(record, self.root) else { return Ok(()) };
        let Some(cause) = root_cause(&error) else { return Ok(()) };
        let violation = match &cause.kind {
            ErrorKind::Required { want } if !want.is_empty() => {
                Violation::new(shorten(want[0]), "the property is required")
            }
            ErrorKind::FalseSchema => Violation::new("", "the schema allows no value here"),
            kind => Violation::new("", shorten(&kind.to_string())),
        };
        Err(cause.instance_location.tokens.iter().rev().fold(violation, |violation, token| match token {
            InstanceToken::Prop(name) => within(name, violation),
            InstanceToken::Item(index) => within(&format!("[{index}]"), violation),
        }))
    }
}

fn unusable(error: CompileError) -> Violation {
    let reason = match &error {
        CompileError::ValidationError { src, .. } => root_cause(src).unwrap_or(src).kind.to_string(),
        _ => format!("{error:#}"),
    };
    Violation::new(
        "",
        format!("cannot validate with this schema: {}", Vec::from_iter(reason.split_whitespace()).join(" ")),
    )
}

/// The most specific error, or `None` if only rounding in `multipleOf` made the value fail.
fn root_cause<'e, 's, 'v>(error: &'e ValidationError<'s, 'v>) -> Option<&'e ValidationError<'s, 'v>> {
    match &error.kind {
        ErrorKind::MultipleOf { got, want } if is_multiple(&json!(got), &json!(want)) => None,
        ErrorKind::Contains | ErrorKind::MinContains { .. } | ErrorKind::PropertyName { .. } => Some(error),
        _ if error.causes.is_empty() => Some(error),
        ErrorKind::AnyOf | ErrorKind::OneOf(_) => {
            // The alternative that got furthest is probably the intended one.
            let causes: Vec<_> = error.causes.iter().map(root_cause).collect::<Option<_>>()?;
            causes.into_iter().max_by_key(|cause| {
                (cause.instance_location.tokens.len(), !matches!(cause.kind, ErrorKind::Type { .. }))
            })
        }
        _ => error.causes.iter().find_map(root_cause),
    }
}

fn url_of(id: Id) -> String {
    format!("{ROOT_URL}#/$defs/{id}")
}

fn to_schema(node: &Node) -> Value {
    let assertions = &node.assertions;
    if assertions.possible_types() == Types::NONE {
        return Value::Bool(false);
    }
    let mut schema = Value::Object(assertions.constraints.clone());
    schema["type"] = json!(assertions.types.names());
    schema["required"] = json!(assertions.required);
    schema["dependentRequired"] = json!(assertions.dependent_required);
    if let Some(values) = &assertions.values {
        schema["enum"] = values.values().cloned().collect();
    }
    let link = |id: &Id| json!({ "$ref": url_of(*id) });
    for (keyword, id) in &node.singles {
        schema[keyword] = link(id);
    }
    for (keyword, list) in &node.lists {
        schema[keyword] = list.iter().map(link).collect();
    }
    for (keyword, map) in &node.maps {
        schema[keyword] = map.iter().map(|(name, id)| (name, link(id))).collect();
    }
    schema
}

/// Refuses a record whose validation could take too long or overflow the stack.
pub fn check_cost(graph: &Graph, record: &Value, record_bytes: usize) -> Result<(), Violation> {
    visit(graph, graph.root, record, &mut Budget::new(STEPS_PER_RECORD + STEPS_PER_BYTE * record_bytes, DEPTH_MAX))
}

/// Visits every pair of subschema and value that the validator might.
fn visit(graph: &Graph, id: Id, value: &Value, budget: &mut Budget) -> Result<(), Violation> {
    let node = &graph.nodes[id];
    budget.spend(1 + value.as_str().map_or(0, str::len) / 64)?;
    if !node.assertions.types.overlaps(Types::of(value)) {
        return Ok(());
    }
    budget.enter()?;
    for child in node.in_place() {
        visit(graph, child, value, budget)?;
    }
    for (name, property) in value.as_object().into_iter().flatten() {
        let children = graph.property(node, name, Uncertain::Include, budget)?;
        for child in children.into_iter().chain(node.single("unevaluatedProperties")) {
            visit(graph, child, property, budget)?;
        }
        if let Some(child) = node.single("propertyNames") {
            visit(graph, child, &json!(name), budget)?;
        }
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        for child in
            [Some(node.item(index)), node.single("contains"), node.single("unevaluatedItems")].into_iter().flatten()
        {
            visit(graph, child, item, budget)?;
        }
    }
    budget.leave();
    Ok(())
}
