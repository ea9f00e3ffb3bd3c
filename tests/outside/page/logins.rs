//! What the web console shows ends with the login or the permission.

use super::browser::Browser;
use crate::support::secure::{Secure, PASSWORD};
use crate::support::{wait_for, Signal};

fn start(name: &str) -> (Secure, String) {
    let secure = Secure::start(name, 1, "");
    secure.add_user("ann", &["read,write topic orders keys *"]);
    for line in ["topic create orders", "append orders first-order", "kv put /k first-value"] {
        secure.administer(line);
    }
    let page = format!("https://{}/", secure.cluster.nodes[0].client);
    (secure, page)
}

fn log_in(browser: &mut Browser) {
    browser.shows(&["Log in to Balsa"]);
    browser.fill(&[("user", "ann"), ("password", PASSWORD)]);
    browser.press("Enter");
}

fn token_of(browser: &mut Browser) -> String {
    browser.value("sessionStorage.token").as_str().expect("a token").to_owned()
}

fn is_accepted(secure: &Secure, token: &str) -> bool {
    let server = &secure.cluster.servers()[0];
    secure.balsa_at(server, "", "--token-file - topic list", token.as_bytes()).status.code() != Some(9)
}

#[test]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
fn a_logout_clears_all_tabs_while_the_node_hangs_and_ends_their_tokens() {
    let mut browser = Browser::start();
    let (secure, page) = start("page-logout");
    let open_orders = |browser: &mut Browser| {
        browser.go(&format!("{page}#/topics/orders"));
        log_in(browser);
        browser.shows(&["first-order"]);
        token_of(browser)
    };
    let first_token = open_orders(&mut browser);
    let first_tab = browser.open_tab();
    let second_token = open_orders(&mut browser);

    secure.cluster.nodes[0].signal(Signal::Stop);
    assert!(!browser.step("Log out ann", &["Log in to Balsa"]).contains("orders"));
    browser.switch_to(first_tab);
    assert!(!browser.shows(&["Log in to Balsa"]).contains("orders"));
    assert_eq!(browser.value("sessionStorage.length"), 0);

    secure.cluster.nodes[0].signal(Signal::Continue);
    for token in [first_token, second_token] {
        wait_for("the token to end", || (!is_accepted(&secure, &token)).then_some(()));
    }
    log_in(&mut browser);
    browser.shows(&["first-order"]);
    browser.had_no_fault();
}

#[test]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
fn a_revoked_permission_clears_a_list_that_is_paused_or_being_read() {
    let mut browser = Browser::start();
    let (secure, page) = start("page-revoked");
    browser.go(&page);
    log_in(&mut browser);
    browser.shows(&["Log out ann"]);
    for (view, permission, text) in
        [("topics/orders", "read topic orders", "first-order"), ("keys", "read keys *", "first-value")]
    {
        for query in ["?paused=1", ""] {
            browser.go(&format!("{page}#/{view}{query}"));
            browser.shows(&[text]);
            if query.is_empty() {
                browser.value("document.querySelector('details.entry').open = true");
                browser.shows(&["paused while you read"]);
            }
            secure.administer(&format!("revoke ann {permission}"));
            wait_for(&format!("{view}{query} to be cleared"), || (!browser.text().contains(text)).then_some(()));
            secure.administer(&format!("grant ann {permission}"));
        }
    }
    browser.had_no_fault();
}

#[test]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
fn an_expired_login_brings_up_the_form_and_keeps_the_draft() {
    let mut browser = Browser::start();
    let (secure, page) = start("page-expired");
    let expired = secure.administer("user token --for 1ms");
    browser.go(&format!("{page}#/topics/orders"));
    log_in(&mut browser);
    // The page notices by the node's clock, or because a request is refused.
    let expiries = ["sessionStorage.expires = 1".to_owned(), format!("sessionStorage.token = {:?}", expired.trim())];
    for (expiry, draft) in expiries.iter().zip(["one-draft", "another-draft"]) {
        browser.activate("Append record");
        browser.fill(&[("value", draft)]);
        browser.value(&format!(
            "{expiry}; sessionStorage.expires == 1 || document.querySelector('dialog form').requestSubmit()"
        ));
        assert!(!browser.shows(&["Log in to Balsa"]).contains("first-order"));
        log_in(&mut browser);
        browser.wait_until(&format!("document.querySelector('dialog [name=value]')?.value === {draft:?}"));
        browser.step("Append", &["Appended at"]);
        browser.activate("Close");
    }
    assert_eq!(secure.administer("read orders"), "first-order\none-draft\nanother-draft\n");
    browser.had_no_fault();
}
