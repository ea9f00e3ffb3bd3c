//! What filters select, and what they refuse.

use super::*;
use rand::{rngs::StdRng, seq::SliceRandom, Rng, SeedableRng};

const ORDER: &str = r#"{"id": 12345678901234567891, "total": "211.90", "paid": true, "note": null, "key": "inner",
    "giftCodes": [],
    "customer": {"country": "NO", "name": "\u00c5se", "a.b": 1}, "at": "2026-12-21T19:35:43Z",
    "items": [{"sku": "tea", "count": 2}, {"sku": "mug", "count": -1.5e1}]}"#;

fn selects(filter: &str, value: &str) -> bool {
    let headers = vec![(&b"trace.id"[..], Some(&b"\xffAbc"[..])), (b"try", Some(b"3")), (b"none", None)];
    let record = Displayed { key: Some(br#""k-7""#), value: Some(value.as_bytes()), headers };
    filter.parse::<Filter>().unwrap_or_else(|error| panic!("{filter}: {error}")).matches(&record)
}

#[test]
fn each_kind_of_term_selects_one_record_and_not_its_neighbour() {
    for (selecting, missing) in [
        ("211.90", "211.91"),
        ("TEA mug abc trace K-7", "tea coffee"),
        (r#"customer.country = "NO""#, "customer.country = no"),
        ("customer.country=\u{201c}NO\u{201d}", "country == 'NO'"),
        ("åse value:åse", "åsa"),
        ("gift_codes:*", "giftCodes = null"),
        ("total > 200", "total > 1000"),
        ("total = 211.9", "total = '211.9'"),
        ("id > 12345678901234567890", "id <= 12345678901234567890"),
        ("items.count = -15", "items.count < -15"),
        ("items.sku != 1", "items.sku > 1"),
        ("paid = true && note = null && absent = null", "absent != 1"),
        ("customer:* and paid != null", "note:* or headers.none:*"),
        ("customer.name:åS", "customer.name:NO"),
        (r#"customer."a.b" = 1"#, "customer.a.b = 1"),
        ("at >= 2026-12-21T19:00", "at < 2026-12-21"),
        (r#"key = k-7 AND key = "\"k-7\"" AND value.key = inner"#, "key = inner OR key != k-7"),
        ("headers.trace.id:abc headers.try >= 3", "headers.try > 10"),
        ("NOT (paid = false OR total < 0)", "not tea"),
    ] {
        assert!(selects(selecting, ORDER), "{selecting}");
        assert!(!selects(missing, ORDER), "{missing}");
    }
    assert!(selects("value = 'plain text' AND total = null", "plain text"));
    assert!(!selects("value = 1", &format!("{}1{}", "[".repeat(100_000), "]".repeat(100_000))));
}

#[test]
fn what_could_be_misunderstood_is_refused() {
    let (deep, long) = ("(".repeat(1_000), "a".repeat(FILTER_BYTES_MAX + 1));
    for text in [
        "",
        "a AND b OR c",
        "a b || c",
        "a =",
        "(a",
        "a)",
        "'a",
        "a LIKE 'b'",
        "a[0] = 1",
        "a = b*",
        "a > 1,5",
        "a > null",
        "a AND",
        "-a",
        "$.a = 1",
        "10:00",
        &deep,
        &long,
    ] {
        assert!(text.parse::<Filter>().is_err(), "{text}");
    }
}

/// A random expression on the field `n`, and whether it holds.
fn expression(rng: &mut StdRng, n: i64, depth: u32) -> (String, bool) {
    if depth == 0 || rng.gen_bool(0.3) {
        let m = rng.gen_range(-12..12) * 10_i64.pow(rng.gen_range(0..2));
        let operators = [("<", n < m), ("<=", n <= m), ("=", n == m), ("!=", n != m), (">=", n >= m), (">", n > m)];
        let (operator, holds) = *operators.choose(rng).unwrap();
        let [space, suffix] = [["", " ", "\n"], ["", ".00", "00e-2"]].map(|all| *all.choose(rng).unwrap());
        return (format!("n{space}{operator}{space}{m}{suffix}"), holds);
    }
    let ((left, a), (right, b)) = (expression(rng, n, depth - 1), expression(rng, n, depth - 1));
    match rng.gen_range(0..3) {
        0 => (format!("({left} AND {right})"), a && b),
        1 => (format!("({left} or {right})"), a || b),
        _ => (format!("NOT {left}"), !a),
    }
}

#[test]
fn random_expressions_have_their_logical_value_and_damaged_ones_never_panic() {
    for seed in 0..3_000 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let n = rng.gen_range(-12..12);
        let (text, holds) = expression(rng, n, 3);
        assert_eq!(selects(&text, &format!(r#"{{"n": {n}}}"#)), holds, "seed {seed}: {text} for {n}");
        let mut letters = Vec::from_iter(text.chars());
        for _ in 0..2 {
            *letters.choose_mut(rng).unwrap() =
                *['\\', '"', 'é', '\u{201c}', '.', ':', '(', ')', '*'].choose(rng).unwrap();
        }
        if let Ok(filter) = String::from_iter(letters).parse::<Filter>() {
            let _ = filter.matches(&Displayed { value: Some(ORDER.as_bytes()), ..Displayed::default() });
        }
    }
}
