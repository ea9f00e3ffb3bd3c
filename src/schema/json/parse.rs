//! Builds the graph of a schema. A `$ref` is looked up in the given documents and nowhere else.

use super::graph::{Graph, Id, NamePattern, Node, ANYTHING, NOTHING};
use super::text::{shorten, within};
use super::{check_limit, Violation};
use percent_encoding::percent_decode_str;
use serde_json::Value;
use std::collections::BTreeMap;
use std::ptr;
use std::rc::Rc;
use url::Url;

const SUBSCHEMAS_MAX: usize = 20_000;
const URL_BYTES_MAX: usize = 1024;
const PATTERN_BYTES_MAX: usize = 4096;
const PROPERTY_PATTERNS_MAX: usize = 256;
/// The base of relative names.
const ROOT_URL: &str = "schema:///";

const SINGLES: &[&str] = &[
    "additionalProperties",
    "contains",
    "else",
    "if",
    "items",
    "not",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];
const LISTS: &[&str] = &["allOf", "anyOf", "oneOf", "prefixItems"];
const MAPS: &[&str] = &["dependentSchemas", "patternProperties", "properties"];

/// A document, or a subschema with an `$id`: what a fragment is relative to.
#[derive(Clone)]
struct Resource<'a> {
    value: &'a Value,
    url: Rc<Url>,
    /// 4, 6, 7, 2019 or 2020.
    draft: u16,
}

/// Subschemas are identified by their addresses, so that each is built once however it is reached.
struct Builder<'a> {
    graph: Graph,
    root_url: Url,
    built: BTreeMap<*const Value, Id>,
    resources: BTreeMap<Url, Resource<'a>>,
    anchors: BTreeMap<(*const Value, &'a str), Id>,
    dynamic_anchors: BTreeMap<&'a str, usize>,
    unresolved: Vec<Link<'a>>,
}

struct Link<'a> {
    from: Id,
    target: &'a str,
    dynamic: bool,
    base: Resource<'a>,
}

pub fn build_graph(root: &Value, references: &[(&str, Value)]) -> Result<Graph, Violation> {
    let mut builder = Builder {
        graph: Graph::new(),
        root_url: Url::parse(ROOT_URL).expect("the constant is a URL"),
        built: BTreeMap::new(),
        resources: BTreeMap::new(),
        anchors: BTreeMap::new(),
        dynamic_anchors: BTreeMap::new(),
        unresolved: Vec::new(),
    };
    let draft = draft_of(root).unwrap_or(7);
    for (name, document) in references {
        builder.document(name, document, draft).map_err(|error| within(name, error))?;
    }
    builder.graph.root = builder.document("", root, draft)?;
    let mut dangling = Vec::new();
    while let Some(link) = builder.unresolved.pop() {
        match builder.resolve(&link).map_err(|error| within(link.target, error))? {
            Some(target) => builder.graph.nodes[link.from].lists.entry("allOf").or_default().push(target),
            None => dangling.push(link),
        }
    }
    // Confluent's registry never looks at a definition that is not used.
    let reachable = builder.graph.reachable();
    if let Some(Link { target, .. }) = dangling.into_iter().find(|link| reachable[link.from]) {
        let rule = "the target of `$ref` is neither in the schema nor among its references";
        // Other registries may load a URL.
        return Err(Violation {
            lacks_reference: !target.contains("://") && !target.starts_with('#'),
            ..Violation::new(shorten(target), rule)
        });
    }
    if builder.graph.has_cycle_in_place() {
        return Err(Violation::new("$ref", "a cycle of references must pass through a property or an item"));
    }
    builder.graph.nodes.iter_mut().for_each(finish);
    Ok(builder.graph)
}

impl<'a> Builder<'a> {
    fn document(&mut self, name: &str, value: &'a Value, draft: u16) -> Result<Id, Violation> {
        let url = join(&self.root_url, name)?;
        let resource = self.add_resource(url, value, draft);
        self.subschema(value, &resource)
    }

    fn add_resource(&mut self, url: Url, value: &'a Value, draft: u16) -> Resource<'a> {
        let resource = Resource { value, url: Rc::new(url.clone()), draft: draft_of(value).unwrap_or(draft) };
        self.resources.insert(url, resource.clone());
        resource
    }

    fn subschema(&mut self, value: &'a Value, base: &Resource<'a>) -> Result<Id, Violation> {
        if let Some(id) = self.built.get(&ptr::from_ref(value)) {
            return Ok(*id);
        }
        check_limit("the number of subschemas", self.built.len() + 1, SUBSCHEMAS_MAX)?;
        let id = match value {
            Value::Bool(true) => ANYTHING,
            Value::Bool(false) => NOTHING,
            Value::Object(_) => self.graph.nodes.len(),
            _ => return Err(Violation::new("", "a schema must be an object or a boolean")),
        };
        self.built.insert(ptr::from_ref(value), id);
        let Value::Object(keywords) = value else { return Ok(id) };
        self.graph.nodes.push(Node { has_default: keywords.contains_key("default"), ..Node::default() });
        let base = self.identify(id, value, base)?;
        for (spelling, argument) in keywords {
            if let Some(keyword) = translate(spelling, value, base.draft) {
                self.keyword(id, keyword, argument, &base).map_err(|error| within(spelling, error))?;
            }
        }
        Ok(id)
    }

    /// Records the names of a subschema, and returns the resource that it belongs to.
    fn identify(&mut self, id: Id, value: &'a Value, base: &Resource<'a>) -> Result<Resource<'a>, Violation> {
        let keyword = if base.draft == 4 { "id" } else { "$id" };
        let applies = ptr::eq(value, base.value) || translate(keyword, value, base.draft).is_some();
        let (address, fragment) = split_fragment(value[keyword].as_str().filter(|_| applies).unwrap_or_default());
        let base = match address {
            "" => base.clone(),
            _ => {
                // Nothing is relative to a URN.
                let outer = if base.url.cannot_be_a_base() { &self.root_url } else { &*base.url };
                self.add_resource(join(outer, address).map_err(|error| within(keyword, error))?, value, base.draft)
            }
        };
        let dynamic = value["$dynamicAnchor"].as_str().or((value["$recursiveAnchor"] == true).then_some(""));
        if let Some(anchor) = dynamic {
            *self.dynamic_anchors.entry(anchor).or_default() += 1;
        }
        // Schemas without `$schema` often use the keyword of draft 4.
        let old_anchor = value["id"].as_str().and_then(|id| id.strip_prefix('#'));
        let anchors = [old_anchor, Some(fragment), value["$anchor"].as_str(), dynamic].into_iter().flatten();
        self.anchors
            .extend(anchors.filter(|name| !name.is_empty()).map(|name| ((ptr::from_ref(base.value), name), id)));
        Ok(base)
    }

    fn keyword(&mut self, id: Id, keyword: &str, argument: &'a Value, base: &Resource<'a>) -> Result<(), Violation> {
        if let Some(keyword) = find(SINGLES, keyword) {
            let child = self.subschema(argument, base)?;
            self.graph.nodes[id].singles.insert(keyword, child);
        } else if let Some(keyword) = find(LISTS, keyword) {
            let items = argument.as_array().filter(|items| !items.is_empty() || keyword == "prefixItems");
            for (index, item) in items.ok_or_else(|| must_be("an array of schemas"))?.iter().enumerate() {
                let child = self.subschema(item, base).map_err(|error| within(&format!("[{index}]"), error))?;
                self.graph.nodes[id].lists.entry(keyword).or_default().push(child);
            }
        } else if MAPS.contains(&keyword) || matches!(keyword, "$defs" | "dependencies" | "dependentRequired") {
            for (name, entry) in argument.as_object().ok_or_else(|| must_be("an object"))? {
                self.entry(id, keyword, name, entry, base).map_err(|error| within(name, error))?;
            }
        } else if matches!(keyword, "$ref" | "$dynamicRef" | "$recursiveRef") {
            let target = argument.as_str().ok_or_else(|| must_be("a string"))?;
            self.unresolved.push(Link { from: id, target, dynamic: keyword != "$ref", base: base.clone() });
        } else {
            argument.as_str().filter(|_| keyword == "pattern").map_or(Ok(()), check_pattern)?;
            self.graph.nodes[id].assertions.add(keyword, argument).map_err(must_be)?;
        }
        Ok(())
    }

    fn entry(
        &mut self,
        id: Id,
        keyword: &str,
        name: &str,
        entry: &'a Value,
        base: &Resource<'a>,
    ) -> Result<(), Violation> {
        if keyword == "dependentRequired" || (keyword == "dependencies" && entry.is_array()) {
            return self.graph.nodes[id].assertions.add_dependency(name, entry).map_err(must_be);
        }
        if keyword == "$defs" && !entry.is_object() {
            return Ok(());
        }
        if keyword == "patternProperties" && !self.graph.patterns.contains_key(name) {
            check_pattern(name)?;
            check_limit("the number of property patterns", self.graph.patterns.len() + 1, PROPERTY_PATTERNS_MAX)?;
            self.graph.patterns.insert(name.to_owned(), NamePattern::new(name));
        }
        let child = self.subschema(entry, base)?;
        if let Some(keyword) = find(MAPS, if keyword == "dependencies" { "dependentSchemas" } else { keyword }) {
            self.graph.nodes[id].maps.entry(keyword).or_default().insert(name.to_owned(), child);
        }
        Ok(())
    }

    /// `None` if there is no such target.
    fn resolve(&mut self, link: &Link<'a>) -> Result<Option<Id>, Violation> {
        let (address, fragment) = split_fragment(link.target);
        let fragment = percent_decode_str(fragment).decode_utf8_lossy();
        if link.dynamic && self.dynamic_anchors.get(&*fragment).is_some_and(|count| *count > 1) {
            return Err(Violation::new("", "a dynamic reference with several possible targets is not supported"));
        }
        // Clients name a reference by the text of the `$ref`, whatever the `$id` around it.
        let relative_to = |base: &Url| self.resources.get(&join(base, address).ok()?);
        let resource = match address {
            "" => Some(&link.base),
            _ => relative_to(&link.base.url).or_else(|| relative_to(&self.root_url)),
        };
        // A value that must itself be a schema is not checked.
        let Some(resource) = resource.cloned() else { return Ok(draft_at(address).map(|_| ANYTHING)) };
        match resource.value.pointer(&fragment) {
            Some(value) => self.subschema(value, &resource).map(Some),
            None => Ok(self.anchors.get(&(ptr::from_ref(resource.value), &*fragment)).copied()),
        }
    }
}

/// The name that draft 2020-12 has for a keyword of `schema`, or `None` if the keyword has no effect in `draft`.
fn translate<'k>(keyword: &'k str, schema: &Value, draft: u16) -> Option<&'k str> {
    let is_tuple = draft < 2020 && schema["items"].is_array();
    match keyword {
        "definitions" | "$defs" => Some("$defs"),
        _ if draft < 2019 && keyword != "$ref" && schema["$ref"].is_string() => None,
        "items" if is_tuple => Some("prefixItems"),
        "additionalItems" if is_tuple => Some("items"),
        "minimum" if schema["exclusiveMinimum"] == true => Some("exclusiveMinimum"),
        "maximum" if schema["exclusiveMaximum"] == true => Some("exclusiveMaximum"),
        "exclusiveMinimum" | "exclusiveMaximum" if draft == 4 && schema[keyword].is_boolean() => None,
        "const" | "contains" | "propertyNames" if draft < 6 => None,
        "if" | "then" | "else" if draft < 7 => None,
        "dependentRequired" | "dependentSchemas" | "minContains" | "maxContains" if draft < 2019 => None,
        "unevaluatedItems" | "unevaluatedProperties" | "$recursiveRef" if draft < 2019 => None,
        "prefixItems" | "$dynamicRef" if draft < 2020 => None,
        _ => Some(keyword),
    }
}

fn finish(node: &mut Node) {
    // If no other subschema evaluates the value, these keywords equal simpler ones, which can be compared.
    if node.in_place().is_empty() && node.single("contains").is_none() {
        for (unevaluated, simpler) in [("unevaluatedProperties", "additionalProperties"), ("unevaluatedItems", "items")]
        {
            if let Some(id) = node.singles.remove(unevaluated) {
                node.singles.entry(simpler).or_insert(id);
            }
        }
    }
    let texts = node.maps.values().flat_map(BTreeMap::keys).map(String::as_str).chain(node.assertions.texts());
    node.cost = 1 + node.children().count() + texts.map(|text| 1 + text.len() / 64).sum::<usize>();
}

fn draft_of(schema: &Value) -> Option<u16> {
    draft_at(schema["$schema"].as_str()?.trim_end_matches('#'))
}

/// The draft whose meta-schema has this address.
fn draft_at(url: &str) -> Option<u16> {
    let address = url.strip_prefix("http://").or(url.strip_prefix("https://")).unwrap_or(url);
    match address.strip_prefix("json-schema.org/")?.strip_suffix("schema")? {
        "draft-04/" => Some(4),
        "draft-06/" => Some(6),
        "draft-07/" => Some(7),
        "draft/2019-09/" => Some(2019),
        "draft/2020-12/" | "" => Some(2020),
        _ => None,
    }
}

fn join(base: &Url, address: &str) -> Result<Url, Violation> {
    check_limit("the URL's size in bytes", base.as_str().len() + address.len(), URL_BYTES_MAX)?;
    base.join(split_fragment(address).0)
        .map_err(|error| Violation::new("", format!("invalid URL {}: {error}", shorten(address))))
}

fn split_fragment(url: &str) -> (&str, &str) {
    url.split_once('#').unwrap_or((url, ""))
}

/// The syntax is not checked: clients' engines know constructs, such as look-ahead, that Balsa's do not.
fn check_pattern(pattern: &str) -> Result<(), Violation> {
    check_limit("the pattern's size in bytes", pattern.len(), PATTERN_BYTES_MAX)
}

fn find(keywords: &[&'static str], keyword: &str) -> Option<&'static str> {
    keywords.iter().copied().find(|known| *known == keyword)
}

fn must_be(expected: &str) -> Violation {
    Violation::new("", format!("must be {expected}"))
}
