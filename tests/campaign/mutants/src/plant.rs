//! Finds the mutants of one file, and writes its text with all of them behind the switch. It touches no file.
//!
//! Constants and the arguments of macros other than `matches!` stay as they are, and so does code for tests and for the
//! simulator.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::{Range, RangeInclusive};
use syn::parse::ParseStream;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, BinOp, Block, Expr, Pat, Signature, Stmt, Token};

/// So much of its code names a mutant.
const CODE_CHARS_MAX: usize = 100;

/// The methods whose closure is a condition.
const TAKE_PREDICATES: [&str; 11] = [
    "all",
    "any",
    "filter",
    "find",
    "is_none_or",
    "is_ok_and",
    "is_some_and",
    "position",
    "retain",
    "skip_while",
    "take_while",
];

pub struct Mutant {
    /// Switches it on. It changes with the code before it, so nothing that is kept refers to it.
    pub number: u32,
    pub file: String,
    pub lines: RangeInclusive<usize>,
    /// Function, change and code. No other mutant of the file has this name.
    pub name: String,
    /// Of its function's text.
    pub stamp: u64,
}

impl Mutant {
    pub fn key(&self) -> String {
        format!("{} {}", self.file, self.name)
    }
}

pub struct Planted {
    pub text: String,
    pub mutants: Vec<Mutant>,
    /// Where each edit stands in the text, with the number of its first mutant: the compiler's errors point there.
    pub places: Vec<(Range<usize>, u32)>,
}

pub fn stamp(of: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    hasher.finish()
}

/// Numbers go on from `next`. An edit is left out if `is_dropped` says so of its first mutant.
pub fn plant(file: &str, source: &str, next: &mut u32, is_dropped: &dyn Fn(&Mutant) -> bool) -> syn::Result<Planted> {
    let (edits, mutants, names) = Default::default();
    let (owner, function) = Default::default();
    let mut finder = Finder { file, source, next, is_dropped, edits, mutants, names, owner, function };
    finder.visit_file(&syn::parse_file(source)?);
    let Finder { mut edits, mutants, .. } = finder;
    edits.sort_by_key(|edit| (edit.place.start, std::cmp::Reverse(edit.place.end), edit.number));
    let mut planted = Planted { text: String::new(), mutants, places: Vec::new() };
    render(source, &edits, 0..source.len(), &mut planted);
    Ok(planted)
}

enum Piece {
    /// `@ON` in it asks for the edit's first mutant, and `@N` is its number.
    Text(String),
    /// With the edits within it.
    Source(Range<usize>),
}

fn text(text: &str) -> Piece {
    Piece::Text(text.to_owned())
}

fn source_of(code: &impl Spanned) -> Piece {
    Piece::Source(code.span().byte_range())
}

struct Edit {
    number: u32,
    place: Range<usize>,
    pieces: Vec<Piece>,
}

/// Writes the source within `place`. The edits stand in the order of the text, outer ones first.
fn render(source: &str, edits: &[Edit], place: Range<usize>, into: &mut Planted) {
    let mut written = place.start;
    for (at, edit) in edits.iter().enumerate().take_while(|(_, edit)| edit.place.start < place.end) {
        if edit.place.start < written || edit.place.end > place.end {
            continue;
        }
        into.text.push_str(&source[written..edit.place.start]);
        let start = into.text.len();
        for piece in &edit.pieces {
            match piece {
                Piece::Text(text) => {
                    into.text += &text.replace("@ON", "crate::mutant::on(@N)").replace("@N", &edit.number.to_string());
                }
                Piece::Source(inner) => render(source, &edits[at + 1..], inner.clone(), into),
            }
        }
        into.places.push((start..into.text.len(), edit.number));
        written = edit.place.end;
    }
    into.text.push_str(&source[written..place.end]);
}

struct Finder<'a> {
    file: &'a str,
    source: &'a str,
    next: &'a mut u32,
    is_dropped: &'a dyn Fn(&Mutant) -> bool,
    edits: Vec<Edit>,
    mutants: Vec<Mutant>,
    /// How often each name was given.
    names: BTreeMap<String, usize>,
    /// `Type::` within an `impl`.
    owner: String,
    /// Name and stamp.
    function: (String, u64),
}

impl Finder<'_> {
    /// Adds one edit, with a mutant for each change. `shown` is the code that names them.
    fn add(&mut self, place: Range<usize>, shown: Range<usize>, changes: &[&str], pieces: Vec<Piece>) {
        let line_at = |at: usize| 1 + self.source[..at].matches('\n').count();
        let lines = line_at(shown.start)..=line_at(shown.end);
        let code = self.source[shown].split_whitespace().collect::<Vec<_>>().join(" ").replace(" .", ".");
        let code: String = code.chars().take(CODE_CHARS_MAX).collect();
        let mut mutants = Vec::new();
        for change in changes {
            let name = format!("{}: {change}: {}", self.function.0, code.trim_end());
            let count = self.names.entry(name.clone()).and_modify(|count| *count += 1).or_insert(1);
            let name = if *count > 1 { format!("{name} #{count}") } else { name };
            let (file, lines) = (self.file.to_owned(), lines.clone());
            mutants.push(Mutant { number: *self.next, file, lines, name, stamp: self.function.1 });
            *self.next += 1;
        }
        if !(self.is_dropped)(&mutants[0]) {
            self.edits.push(Edit { number: mutants[0].number, place, pieces });
            self.mutants.extend(mutants);
        }
    }

    fn wrap(&mut self, place: Range<usize>, changes: &[&str], before: &str, after: &str) {
        self.add(place.clone(), place.clone(), changes, vec![text(before), Piece::Source(place), text(after)]);
    }

    fn function(&mut self, attributes: &[Attribute], signature: &Signature, block: &Block) {
        if is_apart(attributes) || signature.constness.is_some() {
            return;
        }
        let its = (format!("{}{}", self.owner, signature.ident), stamp(&self.source[block.span().byte_range()]));
        let outer = std::mem::replace(&mut self.function, its);
        self.visit_block(block);
        self.function = outer;
    }

    /// The condition is still evaluated: it may have effects.
    fn condition(&mut self, expr: &Expr) {
        if !matches!(expr, Expr::Let(_)) && !is_switch(expr) {
            self.wrap(expr.span().byte_range(), &["always", "never"], "crate::mutant::forced(@N, ", ")");
        }
    }

    fn operands(&mut self, binary: &syn::ExprBinary) {
        if is_switch(&binary.left) || is_switch(&binary.right) {
            return;
        }
        let after = if matches!(binary.op, BinOp::And(_)) { ") || @ON)" } else { ") && !@ON)" };
        let kind = std::mem::discriminant(&binary.op);
        for side in [&*binary.left, &*binary.right] {
            if !matches!(side, Expr::Binary(inner) if std::mem::discriminant(&inner.op) == kind) {
                self.wrap(side.span().byte_range(), &["without"], "((", after);
            }
        }
    }

    fn comparison(&mut self, binary: &syn::ExprBinary, change: &str, test: &str) {
        let [left, right] = [&binary.left, &binary.right].map(source_of);
        let end = text(&format!(")) {{ (left, right) => {test} }})"));
        let all = binary.span().byte_range();
        self.add(all.clone(), all, &[change], vec![text("(match (&("), left, text("), &("), right, end]);
    }

    /// Each alternative in the pattern of a `matches!` matches no more.
    fn alternatives(&mut self, call: &syn::ExprMacro) {
        let Ok((matched, pattern, guard)) = call.mac.parse_body_with(parts_of_matches) else { return };
        let mut choices = Choices::default();
        choices.visit_pat(&pattern);
        let (source, pattern) = (self.source, pattern.span().byte_range());
        let guard = guard.map_or("true", |guard| &source[guard.span().byte_range()]);
        let (mut changes, mut arms) = (Vec::new(), String::new());
        for (choice, alternative) in choices.0 {
            let alone = [pattern.start..choice.start, alternative.clone(), choice.end..pattern.end];
            let alone = alone.map(|part| &source[part]).concat();
            arms += &format!("{alone} if ({guard}) && crate::mutant::on(@N + {}) => false, ", changes.len());
            changes.push(format!("without {}", source[alternative].split_whitespace().collect::<Vec<_>>().join(" ")));
        }
        if !changes.is_empty() {
            let (matched, pattern) = (matched.span().byte_range(), &source[pattern]);
            let all =
                format!("(match {} {{ {arms}{pattern} if {guard} => true, _ => false }})", &source[matched.clone()]);
            let changes: Vec<&str> = changes.iter().map(String::as_str).collect();
            self.add(call.span().byte_range(), call.span().byte_range(), &changes, vec![Piece::Text(all)]);
        }
    }

    /// The pattern of an `if let` fits no more. A lone statement in it is left out anyway.
    fn pattern(&mut self, branch: &syn::ExprIf, fit: &syn::ExprLet) {
        let is_lone = matches!(&branch.then_branch.stmts[..], [Stmt::Expr(expr, Some(_))] if has_effect(expr));
        if is_lone && branch.else_branch.is_none() {
            return;
        }
        let (matched, pattern, then) = (source_of(&fit.expr), source_of(&fit.pat), source_of(&branch.then_branch));
        let otherwise = branch.else_branch.as_ref().map_or(text("{}"), |(_, other)| source_of(other));
        let head = [text("{ match "), matched, text(" { "), pattern, text(" if !@ON => ")];
        let pieces = head.into_iter().chain([then, text(", _ => "), otherwise, text(" } }")]).collect();
        let place = branch.if_token.span.byte_range().start..branch.span().byte_range().end;
        self.add(place, fit.span().byte_range(), &["never"], pieces);
    }

    /// What a closure picks by is a condition, too. With `&&` or `||` it has the mutants of its operands.
    fn predicate(&mut self, closure: &syn::ExprClosure) {
        let is_joined = matches!(&*closure.body, Expr::Binary(both) if matches!(both.op, BinOp::And(_) | BinOp::Or(_)));
        if !is_joined && matches!(closure.output, syn::ReturnType::Default) {
            self.condition(&closure.body);
        }
    }

    /// Other code takes the place of a call.
    fn instead(&mut self, call: &syn::ExprMethodCall, change: &str, other: impl IntoIterator<Item = Piece>) {
        let kept = [text(" } else { "), source_of(call), text(" })")];
        let pieces = [text("(if @ON { ")].into_iter().chain(other).chain(kept).collect();
        self.add(call.span().byte_range(), call.span().byte_range(), &[change], pieces);
    }

    fn step(&mut self, binary: &syn::ExprBinary, change: &str) {
        let Expr::Lit(syn::ExprLit { lit: syn::Lit::Int(one), .. }) = &*binary.right else { return };
        if one.base10_digits() == "1" {
            let pieces = vec![text(&format!("(if @ON {{ 0 }} else {{ {one} }})"))];
            self.add(one.span().byte_range(), binary.span().byte_range(), &[change], pieces);
        }
    }
}

impl<'ast> Visit<'ast> for Finder<'_> {
    fn visit_item(&mut self, item: &'ast syn::Item) {
        match item {
            syn::Item::Fn(function) => self.function(&function.attrs, &function.sig, &function.block),
            syn::Item::Mod(module) if !is_apart(&module.attrs) => visit::visit_item_mod(self, module),
            syn::Item::Trait(_) => visit::visit_item(self, item),
            syn::Item::Impl(block) if !is_apart(&block.attrs) => {
                let owner = self.source[block.self_ty.span().byte_range()].split('<').next().unwrap_or_default();
                let outer = std::mem::replace(&mut self.owner, format!("{owner}::"));
                visit::visit_item_impl(self, block);
                self.owner = outer;
            }
            _ => {}
        }
    }

    fn visit_impl_item(&mut self, item: &'ast syn::ImplItem) {
        if let syn::ImplItem::Fn(function) = item {
            self.function(&function.attrs, &function.sig, &function.block);
        }
    }

    fn visit_trait_item(&mut self, item: &'ast syn::TraitItem) {
        if let syn::TraitItem::Fn(syn::TraitItemFn { attrs, sig, default: Some(block), .. }) = item {
            self.function(attrs, sig, block);
        }
    }

    fn visit_pat(&mut self, _: &'ast syn::Pat) {}
    fn visit_type(&mut self, _: &'ast syn::Type) {}
    fn visit_generic_argument(&mut self, _: &'ast syn::GenericArgument) {}

    fn visit_expr_repeat(&mut self, repeat: &'ast syn::ExprRepeat) {
        self.visit_expr(&repeat.expr);
    }

    fn visit_expr_if(&mut self, branch: &'ast syn::ExprIf) {
        match &*branch.cond {
            Expr::Let(fit) => self.pattern(branch, fit),
            condition => self.condition(condition),
        }
        visit::visit_expr_if(self, branch);
    }

    fn visit_expr_while(&mut self, repeat: &'ast syn::ExprWhile) {
        self.condition(&repeat.cond);
        visit::visit_expr_while(self, repeat);
    }

    /// An arm can be left out where the last one takes everything. One with a guard has that guard's mutants.
    fn visit_expr_match(&mut self, choice: &'ast syn::ExprMatch) {
        if let Some((_, others)) = choice.arms.split_last().filter(|(last, _)| takes_everything(last)) {
            for arm in others.iter().filter(|arm| arm.guard.is_none()) {
                self.wrap(arm.pat.span().byte_range(), &["arm left out"], "", " if !@ON");
            }
        }
        visit::visit_expr_match(self, choice);
    }

    fn visit_expr_macro(&mut self, call: &'ast syn::ExprMacro) {
        if call.mac.path.is_ident("matches") {
            self.alternatives(call);
        }
    }

    fn visit_arm(&mut self, arm: &'ast syn::Arm) {
        if let Some((_, guard)) = &arm.guard {
            self.condition(guard);
        }
        visit::visit_arm(self, arm);
    }

    fn visit_expr_binary(&mut self, binary: &'ast syn::ExprBinary) {
        match binary.op {
            BinOp::And(_) | BinOp::Or(_) => self.operands(binary),
            BinOp::Eq(_) => self.wrap(binary.span().byte_range(), &["== to !="], "((", ") != @ON)"),
            BinOp::Ne(_) => self.wrap(binary.span().byte_range(), &["!= to =="], "((", ") != @ON)"),
            BinOp::Lt(_) => self.comparison(binary, "< to <=", "*left < *right || *left <= *right && @ON"),
            BinOp::Le(_) => self.comparison(binary, "<= to <", "*left < *right || *left <= *right && !@ON"),
            BinOp::Gt(_) => self.comparison(binary, "> to >=", "*left > *right || *left >= *right && @ON"),
            BinOp::Ge(_) => self.comparison(binary, ">= to >", "*left > *right || *left >= *right && !@ON"),
            BinOp::Add(_) => self.step(binary, "without + 1"),
            BinOp::Sub(_) => self.step(binary, "without - 1"),
            _ => {}
        }
        visit::visit_expr_binary(self, binary);
    }

    fn visit_expr_method_call(&mut self, call: &'ast syn::ExprMethodCall) {
        let (all, method) = (call.span().byte_range(), call.method.span().byte_range());
        let named = |name| [Piece::Source(all.start..method.start), text(name), Piece::Source(method.end..all.end)];
        match (call.method.to_string().as_str(), call.args.first()) {
            ("min", _) => self.instead(call, "min to max", named("max")),
            ("max", _) => self.instead(call, "max to min", named("min")),
            ("or", Some(second)) => {
                let swapped = [text("("), source_of(second), text(").or("), source_of(&call.receiver), text(")")];
                self.instead(call, "the second first", swapped);
            }
            ("unwrap_or", Some(default)) => self.instead(call, "always the default", [source_of(default)]),
            ("then" | "then_some", Some(_)) => self.condition(&call.receiver),
            (name, Some(Expr::Closure(closure))) if TAKE_PREDICATES.contains(&name) => self.predicate(closure),
            _ => {}
        }
        visit::visit_expr_method_call(self, call);
    }

    fn visit_expr_lit(&mut self, literal: &'ast syn::ExprLit) {
        if matches!(literal.lit, syn::Lit::Bool(_)) {
            self.wrap(literal.span().byte_range(), &["the opposite"], "(", " != @ON)");
        }
    }

    fn visit_attribute(&mut self, _: &'ast Attribute) {}

    fn visit_stmt(&mut self, statement: &'ast Stmt) {
        let place = statement.span().byte_range();
        if BUILDS_APART.iter().any(|build| self.source[place.clone()].starts_with(&format!("#[cfg({build})]"))) {
            return;
        }
        if matches!(statement, Stmt::Expr(expr, Some(_)) if has_effect(expr)) {
            self.wrap(place, &["left out"], "if !@ON { ", " }");
        }
        visit::visit_stmt(self, statement);
    }
}

/// Where each `a | b` of a pattern stands, with each of its alternatives.
#[derive(Default)]
struct Choices(Vec<(Range<usize>, Range<usize>)>);

impl<'ast> Visit<'ast> for Choices {
    fn visit_pat_or(&mut self, choice: &'ast syn::PatOr) {
        self.0.extend(choice.cases.iter().map(|case| (choice.span().byte_range(), case.span().byte_range())));
    }
}

/// What is matched, the pattern and its guard.
fn parts_of_matches(input: ParseStream) -> syn::Result<(Expr, Pat, Option<Expr>)> {
    let matched = input.parse()?;
    input.parse::<Token![,]>()?;
    let pattern = Pat::parse_multi_with_leading_vert(input)?;
    let guard = input.parse::<Option<Token![if]>>()?.map(|_| input.parse()).transpose()?;
    input.parse::<Option<Token![,]>>()?;
    Ok((matched, pattern, guard))
}

fn takes_everything(arm: &syn::Arm) -> bool {
    let is_variable =
        |name: &syn::PatIdent| name.subpat.is_none() && name.ident.to_string().starts_with(char::is_lowercase);
    arm.guard.is_none()
        && (matches!(&arm.pat, Pat::Wild(_)) || matches!(&arm.pat, Pat::Ident(name) if is_variable(name)))
}

const BUILDS_APART: [&str; 3] = ["test", "planted", "madsim"];

/// Code that no node runs.
fn is_apart(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| match &attribute.meta {
        syn::Meta::List(list) if list.path.is_ident("cfg") => {
            let of = list.tokens.to_string();
            BUILDS_APART.iter().any(|build| of == *build || of.starts_with(&format!("all ({build}")))
        }
        meta => meta.path().is_ident("test"),
    })
}

/// `cfg!(..)` or its opposite.
fn is_switch(expr: &Expr) -> bool {
    match expr {
        Expr::Macro(call) => call.mac.path.is_ident("cfg"),
        Expr::Unary(unary) => is_switch(&unary.expr),
        Expr::Paren(inner) => is_switch(&inner.expr),
        _ => false,
    }
}

fn has_effect(statement: &Expr) -> bool {
    match statement {
        // As a statement, a binary expression is an assignment such as `+=`.
        Expr::Call(_) | Expr::MethodCall(_) | Expr::Assign(_) | Expr::Binary(_) => true,
        Expr::Try(inner) => has_effect(&inner.expr),
        Expr::Await(inner) => has_effect(&inner.base),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planted(source: &str) -> Planted {
        plant("a.rs", source, &mut 1, &|_| false).unwrap()
    }

    fn names(source: &str) -> Vec<String> {
        planted(source).mutants.into_iter().map(|mutant| mutant.name).collect()
    }

    #[test]
    fn a_mutant_keeps_its_name_and_stamp_when_code_comes_before_it() {
        let source = "impl A<T> { fn f() { if a < b { g(); g(); } } }";
        let changes = ["always: a < b", "never: a < b", "< to <=: a < b", "left out: g();", "left out: g(); #2"];
        assert_eq!(names(source), changes.map(|change| format!("A::f: {change}")));
        let known = |mutant: &Mutant| (mutant.key(), mutant.stamp);
        let later = planted(&format!("fn e() {{ g(); }}\n{source}"));
        assert!(later.mutants[1..].iter().map(known).eq(planted(source).mutants.iter().map(known)));
    }

    #[test]
    fn tests_and_the_simulators_code_have_no_mutants() {
        let source = "fn f() { #[cfg(planted)] g(); #[cfg(test)] g(); } #[cfg(test)] mod t { fn f() { g(); } }";
        assert_eq!(names(source), [""; 0]);
    }

    #[test]
    fn an_arm_is_left_out_only_where_another_takes_its_place() {
        let source = "fn f() { match a { 1 => b, other => c } match a { Some(_) => b, None => c } }";
        assert_eq!(names(source), ["f: arm left out: 1"]);
        assert!(planted(source).text.contains("{ 1 if !crate::mutant::on(1) => b, other => c }"));
    }

    #[test]
    fn each_alternative_of_a_pattern_is_taken_away() {
        let source = "fn f() -> bool { matches!(a, B); matches!(a, Some(B | C) if d) }";
        assert_eq!(names(source), ["B", "C"].map(|gone| format!("f: without {gone}: matches!(a, Some(B | C) if d)")));
        let arms =
            "Some(B) if (d) && on(1 + 0) => false, Some(C) if (d) && on(1 + 1) => false, Some(B | C) if d => true";
        let text = planted(source).text.replace("crate::mutant::", "");
        assert_eq!(text, format!("fn f() -> bool {{ matches!(a, B); (match a {{ {arms}, _ => false }}) }}"));
    }

    #[test]
    fn a_pattern_fits_no_more_unless_that_only_leaves_a_statement_out() {
        let source = "fn f() { if let A(a) = b { g(); } if let A(a) = b { a } else { c } }";
        assert_eq!(names(source), ["f: left out: g();", "f: never: let A(a) = b"]);
        assert!(planted(source).text.contains("{ match b { A(a) if !crate::mutant::on(2) => { a }, _ => { c } } }"));
    }

    #[test]
    fn what_picks_a_value_picks_another() {
        let source = "fn f() { a.filter(|b| c).or(d).unwrap_or(false) }";
        let changes = names(source).into_iter().map(|name| name.split(": ").nth(1).unwrap().to_owned());
        assert!(changes.eq(["always the default", "the second first", "always", "never", "the opposite"]));
        let text = planted("fn f() { a.or(b) }").text.replace("crate::mutant::", "");
        assert_eq!(text, "fn f() { (if on(1) { (b).or(a) } else { a.or(b) }) }");
    }

    #[test]
    fn edits_lie_within_each_other() {
        let text = planted("fn f() { while a && b { g(); } }").text.replace("crate::mutant::", "");
        assert_eq!(text, "fn f() { while forced(1, ((a) || on(3)) && ((b) || on(4))) { if !on(5) { g(); } } }");
    }
}
