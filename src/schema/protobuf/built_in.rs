//! Generates the files that Confluent's clients import without registering them. `protox` has `google/protobuf`.
//!
//! Only names, numbers and types are listed, which a reader needs to decode records. They are defined by Google
//! (`google/type` in googleapis/googleapis) and Confluent (`protobuf-types` in confluentinc/schema-registry), both under
//! Apache-2.0.

pub(super) const META_PATH: &str = "confluent/meta.proto";
/// The options that [`META_PATH`] declares, and what each applies to.
pub(super) const META_OPTIONS: [(&str, &str); 5] = [
    ("file_meta", "File"),
    ("message_meta", "Message"),
    ("field_meta", "Field"),
    ("enum_meta", "Enum"),
    ("enum_value_meta", "EnumValue"),
];
const META_NUMBER: u32 = 1088;

/// A type, and the names of consecutive fields that have it.
type Run<'a> = (&'a str, &'a str);

pub(super) fn text(path: &str) -> Option<String> {
    let (folder, file) = path.strip_suffix(".proto")?.rsplit_once('/')?;
    let declarations = match (folder, file) {
        ("google/type", _) => google_type(file)?,
        ("confluent", "meta") => meta(),
        ("confluent/type", "decimal") => {
            message("Decimal", &[("bytes", "value"), ("uint32", "precision"), ("int32", "scale")])
        }
        ("confluent/type", "variant") => message("Variant", &[("bytes", "metadata value")]),
        // The path that Confluent's Python client has used.
        ("confluent/types", "decimal") => "import public 'confluent/type/decimal.proto';".to_owned(),
        _ => return None,
    };
    Some(format!("syntax = 'proto3'; package {}; {declarations}", folder.replace('/', ".")))
}

fn google_type(file: &str) -> Option<String> {
    Some(match file {
        "calendar_period" => {
            enumeration("CalendarPeriod", "CALENDAR_PERIOD", "DAY WEEK FORTNIGHT MONTH QUARTER HALF YEAR")
        }
        "color" => [
            import("wrappers"),
            message("Color", &[("float", "red green blue"), ("google.protobuf.FloatValue", "alpha")]),
        ]
        .concat(),
        "date" => message("Date", &[("int32", "year month day")]),
        "datetime" => {
            let local = fields(1, &[("int32", "year month day hours minutes seconds nanos")]);
            let offset = fields(8, &[("google.protobuf.Duration", "utc_offset"), ("TimeZone", "time_zone")]);
            let zone = message("TimeZone", &[("string", "id version")]);
            format!("{} message DateTime {{ {local} oneof time_offset {{ {offset} }} }} {zone}", import("duration"))
        }
        "dayofweek" => {
            enumeration("DayOfWeek", "DAY_OF_WEEK", "MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY SUNDAY")
        }
        "decimal" => message("Decimal", &[("string", "value")]),
        "expr" => message("Expr", &[("string", "expression title description location")]),
        "fraction" => message("Fraction", &[("int64", "numerator denominator")]),
        "interval" => {
            [import("timestamp"), message("Interval", &[("google.protobuf.Timestamp", "start_time end_time")])].concat()
        }
        "latlng" => message("LatLng", &[("double", "latitude longitude")]),
        "localized_text" => message("LocalizedText", &[("string", "text language_code")]),
        "money" => message("Money", &[("string", "currency_code"), ("int64", "units"), ("int32", "nanos")]),
        "month" => enumeration(
            "Month",
            "MONTH",
            "JANUARY FEBRUARY MARCH APRIL MAY JUNE JULY AUGUST SEPTEMBER OCTOBER NOVEMBER DECEMBER",
        ),
        "phone_number" => {
            let short_code = message("ShortCode", &[("string", "region_code number")]);
            let kind = fields(1, &[("string", "e164_number"), ("ShortCode", "short_code")]);
            let extension = fields(3, &[("string", "extension")]);
            format!("message PhoneNumber {{ {short_code} oneof kind {{ {kind} }} {extension} }}")
        }
        "postal_address" => message(
            "PostalAddress",
            &[
                ("int32", "revision"),
                ("string", "region_code language_code postal_code sorting_code"),
                ("string", "administrative_area locality sublocality"),
                ("repeated string", "address_lines recipients"),
                ("string", "organization"),
            ],
        ),
        "quaternion" => message("Quaternion", &[("double", "x y z w")]),
        "timeofday" => message("TimeOfDay", &[("int32", "hours minutes seconds nanos")]),
        _ => return None,
    })
}

fn meta() -> String {
    let runs =
        [("string", "doc"), ("map<string, string>", "params"), ("repeated string", "tags"), ("repeated Rule", "rules")];
    let rule = message("Rule", &[("string", "name doc expr sql")]);
    let options = META_OPTIONS
        .map(|(name, target)| format!("extend google.protobuf.{target}Options {{ Meta {name} = {META_NUMBER}; }}"));
    [import("descriptor"), message("Meta", &runs), rule, options.concat()].concat()
}

fn import(well_known: &str) -> String {
    format!("import 'google/protobuf/{well_known}.proto';")
}

fn message(name: &str, runs: &[Run<'_>]) -> String {
    format!("message {name} {{ {} }}", fields(1, runs))
}

/// Zero is the unspecified value, and `values` count from 1.
fn enumeration(name: &str, prefix: &str, values: &str) -> String {
    format!("enum {name} {{ {prefix}_UNSPECIFIED = 0; {} }}", fields(1, &[("", values)]))
}

fn fields(first_number: u32, runs: &[Run<'_>]) -> String {
    let all = runs.iter().flat_map(|&(kind, names)| names.split(' ').map(move |name| (kind, name)));
    let numbered = all.zip(first_number..).map(|((kind, name), number)| format!("{kind} {name} = {number};"));
    numbered.collect::<Vec<_>>().join(" ")
}
