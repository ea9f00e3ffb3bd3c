//! Rules that extract a user name from a certificate's subject: `CN=*`, or `emailAddress=*@example.org`.

use std::fmt;
use std::str::FromStr;

/// Those that a subject is read for.
const ATTRIBUTES: [&str; 9] = ["CN", "UID", "emailAddress", "OU", "O", "DC", "L", "ST", "C"];

/// An attribute, and what stands before and behind the name in its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NameRule {
    attribute: String,
    prefix: String,
    suffix: String,
}

impl NameRule {
    /// The name by the first rule that fits; without any rule, the common name. Of several values of one attribute the
    /// last one counts, which is the most specific.
    #[cfg(not(madsim))]
    pub(super) fn name_by(rules: &[NameRule], subject: &balsa_net::tls::Subject) -> Option<String> {
        let cut = |attribute: &str, prefix: &str, suffix: &str| {
            let name = subject.values(attribute).last()?.strip_prefix(prefix)?.strip_suffix(suffix)?;
            balsa_access::check_name(name).is_ok().then(|| name.to_owned())
        };
        match rules {
            [] => cut("CN", "", ""),
            rules => rules.iter().find_map(|rule| cut(&rule.attribute, &rule.prefix, &rule.suffix)),
        }
    }
}

impl FromStr for NameRule {
    type Err = String;

    fn from_str(text: &str) -> Result<NameRule, String> {
        let parts = text.split_once('=').and_then(|(attribute, value)| Some((attribute, value.split_once('*')?)));
        let Some((attribute, (prefix, suffix))) = parts.filter(|(_, (_, suffix))| !suffix.contains('*')) else {
            return Err(format!(
                "{text:?} is not a valid rule: use exactly one * for the user name, as in \"CN=*.apps.example.org\""
            ));
        };
        if !ATTRIBUTES.iter().any(|known| known.eq_ignore_ascii_case(attribute)) {
            return Err(format!(
                "{attribute:?} is not a certificate subject attribute; use one of {}",
                ATTRIBUTES.join(", ")
            ));
        }
        Ok(NameRule { attribute: attribute.into(), prefix: prefix.into(), suffix: suffix.into() })
    }
}

impl fmt::Display for NameRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}*{}", self.attribute, self.prefix, self.suffix)
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use balsa_net::tls::Subject;
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    #[test]
    fn the_first_rule_that_fits_cuts_the_name_out_of_the_last_value_of_its_attribute() {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        for (number, value) in [(6, "DE"), (7, "town"), (8, "state"), (10, "shop"), (11, "svc-pay.apps"), (3, "ann")] {
            params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, number]), value);
        }
        params.distinguished_name.push(DnType::CommonName, "bob");
        let subject = Subject::of(params.self_signed(&KeyPair::generate().unwrap()).unwrap().der());
        for (rules, name) in [
            ("", Some("bob")),
            ("CN=a*", None),
            ("ou=svc-*.apps", Some("pay")),
            ("OU=svc-*.org OU=app-* O=* C=*", Some("shop")),
            ("O=shop* L=*", Some("town")),
            ("UID=* emailAddress=* DC=* ST=*", Some("state")),
            ("UID=*", None),
        ] {
            let parsed = Vec::from_iter(rules.split_whitespace().map(|rule| rule.parse().unwrap()));
            assert_eq!(NameRule::name_by(&parsed, &subject).as_deref(), name, "{rules}");
        }
    }

    #[test]
    fn a_rule_has_a_known_attribute_and_one_star() {
        for (text, why) in [
            ("CN", "\"CN\" is not a valid rule"),
            ("CN=ann", "\"CN=ann\" is not a valid rule"),
            ("CN=*.*", "\"CN=*.*\" is not a valid rule"),
            (
                "SN=*",
                "\"SN\" is not a certificate subject attribute; use one of CN, UID, emailAddress, OU, O, DC, L, ST, C",
            ),
        ] {
            assert!(text.parse::<NameRule>().unwrap_err().starts_with(why), "{text}");
        }
    }
}
