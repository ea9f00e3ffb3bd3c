//! Matches the columns of CSV with the key and the schema's fields, and writes a row as a JSON object.

use super::cell::{self, DecimalMark};
use super::CsvRules;
use crate::input::lines::beginning;
use crate::input::{listed, KeyField};
use balsa_schema::{FieldType, FieldTypes};
use std::borrow::Cow;
use std::cell::Cell;
use std::collections::BTreeSet;

/// In `--columns`, the name of a column to leave out.
const OMITTED: &str = "-";
/// For the unnamed first column of pandas and R.
const INDEX: &str = "index";
pub(super) const HEADER_ADVICE: &str = "--skip-lines N skips a title or header, and --columns A,B,C names the columns";

pub(super) struct Columns {
    /// As in the header, without unnamed columns at the end.
    pub names: Vec<String>,
    pub has_index: bool,
    header_cells: usize,
    fields: Vec<Field>,
    key: Option<Key>,
    mark: Cell<DecimalMark>,
}

struct Field {
    column: usize,
    name: String,
    accepts: FieldType,
}

enum Key {
    Text(usize),
    /// JSON for a key schema.
    Scalar(Field),
    Record(Field),
}

impl Columns {
    pub fn new(header: &[impl AsRef<str>], rules: &CsvRules, mark: DecimalMark) -> Result<Columns, String> {
        let mut names =
            Vec::from_iter(header.iter().map(|name| name.as_ref().trim_start_matches('\u{feff}').trim().to_owned()));
        names.truncate(names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1));
        let is_kept = |name: &str| !name.is_empty() && (name != OMITTED || rules.columns.is_empty());
        let kept = (0..names.len()).filter(|column| is_kept(&names[*column]));
        let mut fields =
            Vec::from_iter(kept.map(|column| Field::new(column, &names[column], rules.value_types.as_ref())));
        let has_index = names.first().is_some_and(String::is_empty);
        let index = Field::new(0, INDEX, rules.value_types.as_ref());
        let is_wanted = rules.value_types.as_ref().is_none_or(|types| types.named.contains_key(&index.name));
        if has_index && is_wanted && fields.iter().all(|field| field.name != index.name) {
            fields.insert(0, index);
        }
        let mut seen = BTreeSet::new();
        if let Some(field) = fields.iter().find(|field| !seen.insert(&field.name)) {
            return Err(format!("two columns are named {:?}\n  {HEADER_ADVICE}", beginning(field.name.as_bytes())));
        }
        let key = rules.key.as_ref().map(|key| key_column(key, &names)).transpose()?;
        let key = key.map(|column| match &rules.key_types {
            None => Key::Text(column),
            Some(types) if types.named.is_empty() => {
                Key::Scalar(Field { column, name: names[column].clone(), accepts: types.root })
            }
            Some(types) => Key::Record(Field::new(column, &names[column], Some(types))),
        });
        Ok(Columns { names, has_index, header_cells: header.len(), fields, key, mark: Cell::new(mark) })
    }

    /// Whether a row repeats the header, as after `cat *.csv`.
    pub fn is_header(&self, cells: &[Cow<'_, str>], is_first: bool) -> bool {
        let cells = cells.iter().map(|cell| cell.trim_start_matches('\u{feff}').trim_matches('"').trim());
        let is_named = |name: &String| name != OMITTED && !name.is_empty();
        let is_same = |cell: &str, name: &str| cell == name || !is_first && cell.eq_ignore_ascii_case(name);
        let equal = cells.zip(&self.names).take_while(|(cell, name)| is_same(cell, name) || *name == OMITTED).count();
        equal > 1
            && equal == self.names.len()
            && self.names.iter().filter(|name| is_named(name)).count() > usize::from(!is_first && !self.has_index)
    }

    /// Whether a row has the column names in any order.
    pub fn has_all_names(&self, cells: &[Cow<'_, str>]) -> bool {
        let is_named = |name: &String| {
            cells.iter().any(|cell| cell.trim_start_matches('\u{feff}').trim().eq_ignore_ascii_case(name))
        };
        self.names.iter().all(is_named) && self.names.iter().filter(|name| !name.is_empty()).count() > 1
    }

    pub fn resembles_header(&self, cells: &[Cow<'_, str>]) -> bool {
        let mut named = cells.iter().zip(&self.names).filter(|(_, name)| *name != OMITTED);
        named.all(|(cell, name)| cell.eq_ignore_ascii_case(name))
    }

    /// The field that an unnamed first column becomes. `None` if the schema has no place for it.
    pub fn index_field(&self) -> Option<&str> {
        self.fields.first().filter(|field| field.column == 0).map(|field| field.name.as_str())
    }

    /// Rejects a row that lacks cells, or has a value without a column name.
    pub fn check(&self, cells: &[Cow<'_, str>]) -> Result<(), String> {
        // Even an empty extra cell may mean that an unquoted delimiter has shifted the others.
        if cells.len() < self.names.len() || cells.len() > self.header_cells {
            return Err(format!(
                "expected as many cells as columns ({}: {}), found {}\n  quote cells that contain the delimiter; {HEADER_ADVICE}",
                self.names.len(),
                listed(&self.names),
                cells.len()
            ));
        }
        match (usize::from(self.has_index)..cells.len())
            .find(|at| !cells[*at].is_empty() && self.names.get(*at).is_none_or(String::is_empty))
        {
            Some(column) => Err(format!("column {} has a value but no name\n  {HEADER_ADVICE}", column + 1)),
            None => Ok(()),
        }
    }

    /// Returns whether rows have keys.
    pub fn write_key(&self, cells: &[Cow<'_, str>], bytes: &mut Vec<u8>) -> Result<bool, String> {
        let Some(key) = &self.key else { return Ok(false) };
        let (Key::Text(column) | Key::Scalar(Field { column, .. }) | Key::Record(Field { column, .. })) = key;
        match key {
            // Compaction would keep only one of all such rows.
            _ if cells[*column].is_empty() => return Err(format!("the key column {:?} is empty", self.names[*column])),
            Key::Text(_) => bytes.extend(cells[*column].as_bytes()),
            Key::Scalar(field) => self.write_cell(field, cells, bytes)?,
            Key::Record(field) => self.write_object(std::slice::from_ref(field), cells, &[], bytes)?,
        }
        Ok(true)
    }

    pub fn write_value(&self, cells: &[Cow<'_, str>], are_quoted: &[bool], json: &mut Vec<u8>) -> Result<(), String> {
        self.write_object(&self.fields, cells, are_quoted, json)
    }

    fn write_object(
        &self,
        fields: &[Field],
        cells: &[Cow<'_, str>],
        are_quoted: &[bool],
        json: &mut Vec<u8>,
    ) -> Result<(), String> {
        // An omitted field gets its default.
        let is_present = |field: &&Field| {
            !cells[field.column].is_empty()
                || (field.accepts.null || field.accepts.text) && !self.names[field.column].is_empty()
        };
        json.push(b'{');
        for (index, field) in fields.iter().filter(is_present).enumerate() {
            json.extend((index > 0).then_some(b','));
            cell::write_string(&field.name, json);
            json.push(b':');
            // PostgreSQL writes an empty string as "", and null as nothing.
            match field.accepts.text && are_quoted.get(field.column) == Some(&true) {
                true => cell::write_string(&cells[field.column], json),
                false => self.write_cell(field, cells, json)?,
            }
        }
        json.push(b'}');
        Ok(())
    }

    fn write_cell(&self, field: &Field, cells: &[Cow<'_, str>], json: &mut Vec<u8>) -> Result<(), String> {
        cell::write(&cells[field.column], field.accepts, &self.mark, json)
            .map_err(|problem| format!("in column {:?}, {problem}", self.names[field.column]))
    }
}

impl Field {
    fn new(column: usize, name: &str, types: Option<&FieldTypes>) -> Field {
        let Some(types) = types else { return Field { column, name: name.to_owned(), accepts: FieldType::text() } };
        let name = find(name, types.named.keys()).map_or(name, String::as_str);
        Field { column, name: name.to_owned(), accepts: types.named.get(name).copied().unwrap_or(types.other) }
    }
}

fn key_column(key: &KeyField, names: &[String]) -> Result<usize, String> {
    let (column, wanted) = match key {
        KeyField::Number(number) => ((*number <= names.len()).then(|| number - 1), number.to_string()),
        KeyField::Name(name) => {
            let found = find(name, names.iter());
            (names.iter().position(|name| Some(name) == found), format!("{name:?}"))
        }
    };
    column.ok_or_else(|| format!("there is no column {wanted} for the key, only {}\n  {HEADER_ADVICE}", listed(names)))
}

/// The equal name, or else the only one that differs just in case, spaces, hyphens and underscores.
fn find<'a>(wanted: &str, names: impl Iterator<Item = &'a String> + Clone) -> Option<&'a String> {
    fn letters(name: &str) -> impl Iterator<Item = char> + '_ {
        name.chars().filter(|c| !c.is_whitespace() && !matches!(c, '-' | '_')).flat_map(char::to_lowercase)
    }
    names.clone().find(|name| *name == wanted).or_else(|| {
        let mut similar = names.filter(|name| letters(name).eq(letters(wanted)));
        similar.next().filter(|_| similar.next().is_none())
    })
}
