//! The report of `balsa sim`.

use super::browser::Browser;
use crate::support::{expect, Scratch, BALSA};
use std::process::Command;

#[test]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored page::simulation"]
fn the_report_shows_logs_that_differ_during_a_split_brain_and_agree_after_it() {
    const MARKUP: &str = "</script><img src=x onerror=planted()>";
    let scratch = Scratch::new("page-simulation");
    let (file, report) = (scratch.0.join("outage.toml"), scratch.0.join("run.html"));
    let built_in =
        String::from_utf8(Command::new(BALSA).args(["sim", "split-brain", "--print"]).output().unwrap().stdout);
    std::fs::write(&file, built_in.unwrap().replacen("description = \"", &format!("description = \"{MARKUP}"), 1))
        .unwrap();
    expect(&Command::new(BALSA).arg("sim").arg(&file).arg("--report").arg(&report).output().unwrap(), 0, &[]);

    let mut browser = Browser::start();
    browser.go(&format!("file://{}", report.display()));
    browser.shows(&[MARKUP, "node 5", "alice"]);
    let count =
        |browser: &mut Browser, selector| browser.value(&format!("document.querySelectorAll({selector:?}).length"));
    assert_eq!(count(&mut browser, "svg rect.leader"), 2);
    assert_eq!(count(&mut browser, "svg path.fault, svg path.repair"), 2);
    // The number of different entries at an index, at most.
    let versions = "Math.max(...[...document.querySelectorAll('tr')].map((row) =>
        new Set([...row.querySelectorAll('td[class]')].map((cell) => cell.textContent)).size))";
    assert_eq!(browser.value(versions), 2);
    browser.value("document.querySelector('#time').value = 9e6; document.querySelector('#time').oninput()");
    assert_eq!(browser.value(versions), 1);
    browser.value("document.querySelector('#in').click()");
    assert_eq!(count(&mut browser, "svg rect.leader"), 1);
    assert_eq!(browser.value("performance.getEntriesByType('resource').length + document.images.length"), 0);
    browser.had_no_fault();
}
