//! Parses Java's properties files, and the options of a JAAS login module. Errors never quote a value, which may be secret.

use std::collections::BTreeMap;

pub(super) type Properties = BTreeMap<String, String>;

/// Only librdkafka has these, and its files have no escapes.
const OF_LIBRDKAFKA: [&str; 4] = ["sasl.username", "sasl.password", "ssl.ca.location", "ssl.key.location"];

/// Accepts UTF-8, UTF-16 with a byte order mark, and Java's own Latin-1.
pub(super) fn parse(file: &[u8]) -> Properties {
    let text = match encoding_rs::UTF_8.decode(file) {
        (text, _, false) => text.replace("\r\n", "\n"),
        _ => String::from_iter(file.iter().copied().map(char::from)).replace("\r\n", "\n"),
    };
    let (mut lines, mut properties) = (text.split(['\n', '\r']).map(str::trim_ascii_start), Properties::new());
    let is_literal = lines.clone().any(|line| OF_LIBRDKAFKA.iter().any(|name| line.starts_with(name)));
    while let Some(first) = lines.find(|line| !line.is_empty() && !line.starts_with(['#', '!'])) {
        let is_login =
            |name: &str| ["password", "username", "user.info"].iter().any(|end| name.trim_end().ends_with(end));
        // If all backslashes are doubled, the file was written for Java's rules.
        let has_single = first.replace(r"\\", "").contains('\\');
        if let Some((name, value)) =
            first.split_once('=').filter(|(name, _)| is_literal && has_single && is_login(name))
        {
            properties.insert(name.trim_end().into(), value.trim_ascii().into());
            continue;
        }
        let mut line = first.to_owned();
        while line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1 {
            line.pop();
            line += lines.next().unwrap_or_default();
        }
        let (name, rest) = line.split_at(line.find(['=', ':', ' ', '\t']).unwrap_or(line.len()));
        let rest = rest.trim_ascii_start();
        // Kafka trims values.
        properties.insert(name.into(), unescaped(rest.strip_prefix(['=', ':']).unwrap_or(rest)).trim_ascii().into());
    }
    properties
}

fn unescaped(text: &str) -> String {
    let (mut units, mut chars) = (Vec::new(), text.chars());
    while let Some(mut next) = chars.next() {
        if next == '\\' {
            let (escape, rest) = (chars.next().unwrap_or(next), chars.as_str());
            next = match (escape, rest.get(..4).and_then(|digits| u16::from_str_radix(digits, 16).ok())) {
                ('u', Some(unit)) => {
                    units.push(unit);
                    chars = rest[4..].chars();
                    continue;
                }
                ('n', _) => '\n',
                ('r', _) => '\r',
                ('t', _) => '\t',
                (other, _) => other,
            };
        }
        units.extend_from_slice(next.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16_lossy(&units)
}

/// The `name="value"` pairs of `sasl.jaas.config`.
pub(super) fn jaas_options(mut rest: &str) -> Properties {
    let mut options = Properties::new();
    while let Some((before, after)) = rest.split_once('=') {
        let (mut chars, mut value) = (after.trim_start().chars(), String::new());
        let quote = chars.as_str().starts_with(['"', '\'']).then(|| chars.next()).flatten();
        let ends = |next: char| quote.map_or(next == ';' || next.is_whitespace(), |quote| next == quote);
        while let Some(next) = chars.next().filter(|next| !ends(*next)) {
            value.extend(if next == '\\' { chars.next() } else { Some(next) });
        }
        options.insert(before.split_whitespace().next_back().unwrap_or_default().into(), value);
        rest = chars.as_str();
    }
    options
}

/// Replaces `${env:NAME}`, as Kafka's `EnvVarConfigProvider` does.
pub(super) fn expanded(value: &str) -> Result<String, String> {
    let Some((before, (name, after))) = value.split_once("${env:").and_then(|(a, b)| Some((a, b.split_once('}')?)))
    else {
        return Ok(value.into());
    };
    let found = std::env::var(name).map_err(|_| format!("the environment variable {name} is not set"))?;
    Ok(format!("{before}{found}{}", expanded(after)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{rngs::StdRng, seq::SliceRandom, Rng, SeedableRng};

    #[test]
    fn a_backslash_in_a_password_of_librdkafka_stands_for_itself() {
        for (written, meant) in [(r"a\nb\", r"a\nb\"), (r"a\\b", r"a\b")] {
            assert_eq!(parse(format!("sasl.password={written}\nx=y").as_bytes())["sasl.password"], meant);
        }
    }

    #[test]
    fn a_password_survives_every_spelling_and_no_prefix_panics() {
        let letters = Vec::from_iter("ab =:;#!\\\"'é😀u0".chars());
        for seed in 0..300 {
            let rng = &mut StdRng::seed_from_u64(seed);
            let password = String::from_iter((0..rng.gen_range(0..12)).map(|_| letters.choose(rng).unwrap()));
            let quoted = password.replace('\\', "\\\\").replace('"', "\\\"");
            let escaped = match rng.gen() {
                true => quoted.replace('\\', "\\\\"),
                false => quoted.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect(),
            };
            let [end, separator, user] = [["\n", "\r\n", "\r"], ["=", " : ", "\t"], ["ann", " 'ann'", "\"ann\""]]
                .map(|choices| *choices.choose(rng).unwrap());
            let text = format!(
                "# a\\{end}{end} jaas{separator}M required \\{end}  password=\"{escaped}\" username={user}; {end}b"
            );
            let file = match rng.gen_range(0..4) {
                0 => format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
                1 => format!("\u{feff}{text}").into_bytes(),
                2 if !text.contains('😀') => text.chars().map(|letter| letter as u8).collect(),
                _ => text.into_bytes(),
            };
            let properties = parse(&file);
            assert_eq!(Vec::from_iter(properties.keys()), ["b", "jaas"], "seed {seed}");
            let options = jaas_options(&properties["jaas"]);
            assert_eq!([&options["username"], &options["password"]], ["ann", &password], "seed {seed}");
            parse(&file[..rng.gen_range(0..file.len())]).values().for_each(|value| drop(jaas_options(value)));
        }
    }
}
