//! Parses and validates the parameters of a request for records.

use super::mark::Mark;
use crate::query::Query;
use crate::streams::Format;
use axum::http::request::Parts;
use balsa_client::ReadFrom;
use balsa_common::clock::Clock;
use balsa_common::ids::Offset;
use balsa_common::limits::PICKED_RECORDS_MAX;
use balsa_notation::moment::moment;
use balsa_schema::Filter;
use memchr::memmem::Finder;
use std::ops::RangeInclusive;
use tonic::Status;

const PARAMETERS: &str =
    "from, until, first, last, partition, key, contains, where, decode, follow, skip, stale and warnings";

#[derive(Clone)]
pub(crate) struct Wanted {
    pub(super) format: Format,
    /// `None`: all, also those that are added later.
    pub(super) partitions: Option<RangeInclusive<u32>>,
    pub(super) from: Place,
    /// Of a stream that resumes: where it began at first.
    pub(super) began: Option<Place>,
    /// `None` follows.
    pub(super) until: Option<Place>,
    pub(super) pick: Option<Pick>,
    pub(super) key: Option<Vec<u8>>,
    /// Searches the value.
    pub(super) contains: Option<Finder<'static>>,
    pub(super) filter: Option<Filter>,
    /// Adds the JSON form of keys and values that have a schema.
    pub(super) decodes: bool,
    /// Lines say if the filter's answer may be incomplete, unless the client wants only records.
    pub(super) warns: bool,
    /// Records that come faster than a person can look at them are left out.
    pub(super) skips: bool,
    pub(super) stale: bool,
}

/// A place in each of the partitions.
#[derive(Clone)]
pub(super) enum Place {
    Alike(ReadFrom),
    /// The id of an event. The mark tells the topic from an earlier one of its name; people leave it out.
    Offsets(Vec<Offset>, Option<Mark>),
}

/// So many records of all partitions together, by the log's time.
#[derive(Clone, Copy)]
pub(super) enum Pick {
    First(u64),
    Last(u64),
}

impl Wanted {
    pub fn of(mut query: Query, head: &Parts, format: Format) -> Result<Wanted, Status> {
        let mut place = |name| query.text(name).map(|text| Place::parse(name, &text)).transpose();
        let (mut from, until) = (place("from")?.unwrap_or(Place::Alike(ReadFrom::Earliest)), place("until")?);
        let mut pick = match (query.parsed("first", "a number")?, query.parsed("last", "a number")?) {
            (None, None) => None,
            (Some(count @ 0..=PICKED_RECORDS_MAX), None) => Some(Pick::First(count)),
            (None, Some(count @ 0..=PICKED_RECORDS_MAX)) => Some(Pick::Last(count)),
            _ => {
                return Err(Status::invalid_argument(format!(
                    "specify either first or last, with a number up to {PICKED_RECORDS_MAX}"
                )))
            }
        };
        let has_end = until.is_some() || matches!(pick, Some(Pick::First(_)));
        let follows = query.flag("follow")?.unwrap_or(format == Format::Events && !has_end);
        if follows && has_end {
            return Err(Status::invalid_argument("follow cannot be combined with until or first"));
        }
        let mut began = None;
        // A browser that comes again asks for the same address, and says where it was.
        if let Some(id) = head.headers.get("last-event-id").filter(|id| !id.is_empty()) {
            began = Some(std::mem::replace(&mut from, Place::parse("Last-Event-ID", id.to_str().unwrap_or_default())?));
            pick = pick.filter(|pick| matches!(pick, Pick::First(_)));
        }
        let filter = query.text("where").map(|text| text.parse()).transpose();
        let wanted = Wanted {
            format,
            partitions: query.text("partition").map(|text| partitions(&text)).transpose()?,
            from,
            began,
            until: (!follows).then(|| until.unwrap_or(Place::Alike(ReadFrom::Latest))),
            pick,
            key: query.bytes("key"),
            contains: query.bytes("contains").map(|bytes| Finder::new(&bytes).into_owned()),
            filter: filter.map_err(|error| Status::invalid_argument(format!("invalid filter: {error}")))?,
            warns: query.flag("warnings")?.unwrap_or(true),
            decodes: query.flag("decode")?.unwrap_or(false),
            skips: query.flag("skip")?.unwrap_or(false),
            stale: query.flag("stale")?.unwrap_or(false),
        };
        query.finish(PARAMETERS).map(|()| wanted)
    }

    /// Whether a record passes the filters. A null value contains nothing.
    pub(super) fn matches(&self, key: Option<&[u8]>, value: Option<&[u8]>) -> bool {
        self.key.as_deref().is_none_or(|wanted| key == Some(wanted))
            && self.contains.as_ref().is_none_or(|finder| value.is_some_and(|value| finder.find(value).is_some()))
    }
}

impl Place {
    fn parse(name: &str, text: &str) -> Result<Place, Status> {
        let (offsets, mark) = text.split_once('~').map_or((text, None), |(list, mark)| (list, Some(Mark::parse(mark))));
        let offsets: Result<Vec<Offset>, _> = offsets.split(',').map(|offset| offset.parse().map(Offset)).collect();
        Ok(match (text, offsets) {
            ("earliest", _) => Place::Alike(ReadFrom::Earliest),
            ("latest", _) => Place::Alike(ReadFrom::Latest),
            (_, Ok(offsets)) => Place::Offsets(offsets, mark),
            _ => Place::Alike(ReadFrom::Time(moment(text, &Clock::default()).map_err(|why| {
                Status::invalid_argument(format!(
                    "{name} must be earliest, latest, an offset for each partition, or a time: {why:.600}"
                ))
            })?)),
        })
    }
}

fn partitions(text: &str) -> Result<RangeInclusive<u32>, Status> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err(Status::invalid_argument("partition must be a number, or a range such as 0-7")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(format: Format, query: &str, last_id: &str) -> Result<Wanted, Status> {
        let request = http::Request::get(format!("/?{query}")).header("last-event-id", last_id);
        let (head, ()) = request.body(()).unwrap().into_parts();
        Wanted::of(Query::of(&head.uri), &head, format)
    }

    #[test]
    fn events_follow_unless_they_have_an_end_and_lines_only_if_asked() {
        for (query, events_follow, lines_follow) in [
            ("", true, false),
            ("last=1000", true, false),
            ("first=1000", false, false),
            ("until=latest", false, false),
            ("follow", true, true),
            ("follow=false", false, false),
        ] {
            let follows =
                [Format::Events, Format::Lines].map(|format| wanted(format, query, "").unwrap().until.is_none());
            assert_eq!(follows, [events_follow, lines_follow], "{query}");
        }
    }

    #[test]
    fn a_browser_that_comes_again_goes_on_behind_its_id_and_not_with_the_last_records() {
        let again = wanted(Format::Events, "from=latest&last=5", "3,4~mark").unwrap();
        assert!(
            matches!(&again.from, Place::Offsets(offsets, Some(mark)) if *offsets == [Offset(3), Offset(4)] && mark.topic == "mark")
        );
        assert!(again.pick.is_none());
        assert!(matches!(wanted(Format::Events, "last=5", "").unwrap().pick, Some(Pick::Last(5))));
        assert!(matches!(wanted(Format::Events, "first=5", "3").unwrap().pick, Some(Pick::First(5))));
    }

    #[test]
    fn a_record_must_pass_both_filters_and_values_are_searched_as_bytes() {
        let matches = |query, value| wanted(Format::Lines, query, "").unwrap().matches(Some(b"k"), value);
        for (query, expected) in [
            ("contains=b+%ff", true),
            ("contains=B", false),
            ("contains=k", false),
            ("contains=", true),
            ("contains=b&key=k", true),
            ("contains=b&key=x", false),
        ] {
            assert_eq!(matches(query, Some(b"ab \xffc")), expected, "{query}");
            assert!(!matches(query, None), "{query}");
        }
    }

    #[test]
    fn each_parameter_is_taken_or_refused() {
        let [skipping, stale] =
            ["skip&key=&partition=3-3", "stale=true&key=%ff"].map(|query| wanted(Format::Lines, query, "").unwrap());
        assert_eq!(
            (skipping.skips, skipping.stale, skipping.key, skipping.partitions),
            (true, false, Some(vec![]), Some(3..=3))
        );
        assert_eq!((stale.skips, stale.stale, stale.key, stale.partitions), (false, true, Some(vec![0xff]), None));
        for query in [
            "first=1001",
            "first=1&last=1",
            "last=-1",
            "until=latest&follow",
            "until=soon",
            "partition=3-2",
            "partition=3-",
            "skip=yes",
        ] {
            let refusal = wanted(Format::Lines, query, "").err().map(|status| status.code());
            assert_eq!(refusal, Some(tonic::Code::InvalidArgument), "{query}");
        }
    }
}
