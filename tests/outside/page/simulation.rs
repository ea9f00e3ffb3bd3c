//! The report of `balsa sim`.

use super::browser::Browser;
use crate::support::{expect, printed, Scratch, BALSA};
use serde_json::json;
use std::process::Command;

const PAUSE_AND_WIPE: &str = "duration = '9s'
    [[fault]]\nkind = 'pause'\non = 1\nat = '2s'\nfor = '2s'
    [[fault]]\nkind = 'wipe'\non = 3\nat = '5s'\nfor = '1s'";
const UNMET_EXPECTATION: &str = "duration = '6s'
    [[fault]]\nkind = 'pause'\non = 'all'\nat = '2s'\nfor = '2.5s'
    [[expect]]\nthat = 'all-acknowledged'\nfrom = '1s'";

/// A scenario's report in a browser.
struct Report {
    browser: Browser,
    /// What the same run printed.
    terminal: String,
    _scratch: Scratch,
}

fn built_in(name: &str) -> String {
    printed(&Command::new(BALSA).args(["sim", name, "--print"]).output().unwrap())
}

fn without_spaces(text: &str) -> String {
    text.split_whitespace().collect()
}

impl Report {
    fn open(scenario: &str, exit_code: i32) -> Report {
        let mut browser = Browser::start();
        let scratch = Scratch::new("page-simulation");
        let (file, report) = (scratch.0.join("outage.toml"), scratch.0.join("run.html"));
        std::fs::write(&file, scenario).unwrap();
        let output = Command::new(BALSA).arg("sim").arg(&file).arg("--report").arg(&report).output().unwrap();
        expect(&output, exit_code, &[]);
        browser.go(&format!("file://{}", report.display()));
        browser.shows(&["Appends: "]);
        Report { browser, terminal: printed(&output), _scratch: scratch }
    }

    /// Of each element that matches.
    fn texts(&mut self, selector: &str) -> Vec<String> {
        let script = format!("[...document.querySelectorAll({selector:?})].map((it) => it.textContent)");
        serde_json::from_value(self.browser.value(&script)).unwrap()
    }

    fn count(&mut self, selector: &str) -> usize {
        self.texts(selector).len()
    }

    fn text(&mut self, selector: &str) -> String {
        self.texts(selector).join("\n")
    }

    /// Clicks the last element that matches and contains the text.
    fn click(&mut self, selector: &str, text: &str) {
        let all = format!("[...document.querySelectorAll({selector:?})]");
        let script = format!("{all}.findLast((it) => it.textContent.includes({text:?})).click(); true");
        assert_eq!(self.browser.value(&script), true, "no {selector} has {text:?}");
    }

    fn set(&mut self, selector: &str, value: &str, event: &str) {
        let field = format!("document.querySelector({selector:?})");
        self.browser.value(&format!("{field}.value = {value:?}; {field}.dispatchEvent(new Event({event:?}))"));
    }

    fn move_to(&mut self, time_ms: u64) {
        self.set("#time", &(time_ms * 1_000).to_string(), "input");
    }
}

#[test]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored page::simulation"]
fn the_report_shows_logs_that_differ_during_a_split_brain_and_agree_after_it() {
    let mut report = Report::open(&built_in("split-brain"), 0);
    report.browser.shows(&["node 5", "alice"]);
    assert_eq!(report.count("svg rect.leader"), 2);
    assert_eq!(report.count("svg path.fault, svg path.repair"), 2);
    // The number of different entries at an index, at most.
    let versions = "Math.max(...[...document.querySelectorAll('#logs tr')].map((row) =>
        new Set([...row.querySelectorAll('td[class]')].map((cell) => cell.textContent)).size))";
    assert_eq!(report.browser.value(versions), 2);
    report.move_to(9_000);
    assert_eq!(report.browser.value(versions), 1);
    report.click("#in", "Zoom in");
    assert_eq!(report.count("svg rect.leader"), 1);
    report.browser.had_no_fault();
}

#[test]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored page::simulation"]
fn the_report_has_every_line_of_the_terminal() {
    for (name, exit_code, parts) in
        [("lying-disks", 1, ["LOST", "Shrunk: "]), ("split-brain", 0, ["refused", "unknown;"])]
    {
        let mut report = Report::open(&built_in(name), exit_code);
        assert!(parts.iter().all(|part| report.terminal.contains(part)), "{}", report.terminal);
        let page = without_spaces(&report.browser.text());
        for line in report.terminal.lines() {
            assert!(page.contains(&without_spaces(line)), "the report of {name} lacks {line:?}");
        }
        report.browser.had_no_fault();
    }
}

#[test]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored page::simulation"]
fn the_report_opens_at_the_violated_invariant() {
    let mut report = Report::open(&built_in("lying-disks"), 1);
    assert_eq!(report.text("#moment"), "4.000 s", "the nodes restart without their last writes");
    assert!(report.text("#about").contains("durability-lost"));
    let lost = report.text("#logs del");

    report.click("#checks li:first-child button", "Show");
    assert!(report.text("#about").contains("acknowledged records survive"));
    let record = report.text("#logs [aria-current]");
    assert!(record.starts_with("client ") && lost.contains(&record), "{record:?} is not among {lost:?}");
    report.browser.had_no_fault();
}

#[test]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored page::simulation"]
fn the_report_opens_at_the_append_that_violates_an_expectation() {
    let mut report = Report::open(UNMET_EXPECTATION, 1);
    assert!(report.text("#about").contains("all is acknowledged"));
    // The first append after 2 s times out 2 s later.
    let moment: f64 = report.text("#moment").trim_end_matches(" s").parse().unwrap();
    assert!((4.0..4.2).contains(&moment), "it opens at {moment} s");
    report.browser.had_no_fault();
}

#[test]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored page::simulation"]
fn paused_and_wiped_nodes_are_marked_until_they_recover() {
    let mut report = Report::open(PAUSE_AND_WIPE, 0);
    assert_eq!(report.texts("svg rect.paused, svg rect.wiped"), ["paused", "wiped"]);
    report.move_to(3_000);
    assert!(report.text("#logs th.paused").starts_with("node 1\npaused "));
    report.move_to(5_500);
    assert_eq!(report.texts("#logs th.paused, #logs th.wiped"), ["node 3\nwiped"]);
    report.move_to(9_000);
    assert_eq!(report.count("#logs th.paused, #logs th.wiped"), 0);
    report.browser.had_no_fault();
}

#[test]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored page::simulation"]
fn choosing_an_event_or_an_append_shows_its_entry() {
    let mut report = Report::open(&built_in("split-brain"), 0);
    report.click("#events button", "leads in term");
    assert!(report.text("#logs [aria-current]").starts_with("new leader"));

    report.click("#events button", "discards");
    let discarded = report.text("#logs [aria-current] del");
    assert!(discarded.starts_with("alice "), "{discarded:?}");
    assert!(report.text("#logs [aria-current]").contains("new leader"), "its replacement is shown too");

    report.click("#appends tr", "it was not stored");
    assert_eq!(report.text("#logs .uncommitted[aria-current]"), discarded);

    report.move_to(9_000);
    assert_eq!(report.count("[aria-current]"), 0);
    report.browser.had_no_fault();
}

#[test]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored page::simulation"]
fn the_events_follow_the_chosen_raft_group() {
    let mut report = Report::open(&built_in("split-brain"), 0);
    assert!(report.text("#events").contains("discards"));
    report.set("#group", "0", "change");
    let events = report.text("#events");
    assert!(!events.contains("discards"), "nobody appends to the cluster metadata: {events}");
    assert!(events.contains("the network separates"), "a fault concerns all Raft groups: {events}");
    assert_eq!(events.matches("leads in term").count(), report.count("svg rect.leader"));
    report.browser.had_no_fault();
}

#[test]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored page::simulation"]
fn the_report_can_be_read_on_a_phone() {
    let mut report = Report::open(&built_in("split-brain"), 0);
    let metrics = json!({"width": 360, "height": 740, "deviceScaleFactor": 1, "mobile": false});
    report.browser.call("Emulation.setDeviceMetricsOverride", metrics);
    report.browser.wait_until("document.querySelector('svg').viewBox.baseVal.width <= 360");
    assert_eq!(report.browser.value("document.documentElement.scrollWidth <= innerWidth"), true);
    let labels_are_legible =
        "[...document.querySelectorAll('svg text')].every((it) => it.getBoundingClientRect().height >= 11)";
    assert_eq!(report.browser.value(labels_are_legible), true);

    report.browser.value("scrollTo(0, document.body.scrollHeight)");
    report.click("#events button", "discards");
    let entry_is_on_screen = "{
        const box = document.querySelector('#logs [aria-current]').getBoundingClientRect();
        box.top > -1 && box.left > -1 && box.bottom < innerHeight + 1 && box.right < innerWidth + 1
    }";
    assert_eq!(report.browser.value(entry_is_on_screen), true);
    report.browser.had_no_fault();
}

#[test]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored page::simulation"]
fn markup_in_a_scenario_stays_text() {
    const MARKUP: &str = "<!--</script><img src=x onerror=planted()>";
    let mut report = Report::open(&format!("description = '{MARKUP}'\n{UNMET_EXPECTATION}"), 1);
    assert!(report.text("h1").ends_with(MARKUP));
    assert_eq!(report.browser.value("performance.getEntriesByType('resource').length + document.images.length"), 0);
    report.browser.had_no_fault();
}
