//! The status page in headless Chromium.

use serde_json::{Value, json};
use walpost_testkit::servers::{Browser, wait_until};

use super::{PAYLOAD, TOKEN, relay_with_dead_letters};
use crate::support::rig::{LIMIT, Rig};

/// An invalid topic name, which appears in the reason of its dead letter.
const HOSTILE_ROUTE: &str = "<script>document.body.remove()</script>";

/// Waits until the page displays this text, and returns all of its text.
#[track_caller]
fn wait_for_text(browser: &mut Browser, expected: &str) -> String {
    let mut text = String::new();
    let outcome = wait_until(&format!("the page to show {expected:?}"), LIMIT, || {
        // Evaluation fails while the tab navigates.
        let value = browser.evaluate("document.body.innerText").unwrap_or_default();
        text = value.as_str().unwrap_or_default().to_owned();
        text.contains(expected)
    });
    outcome.unwrap_or_else(|error| panic!("{error}; it shows: {text}"));
    text
}

fn enter_token(browser: &mut Browser, token: &str) {
    browser.call("Input.insertText", &json!({ "text": token })).unwrap();
    browser.evaluate("document.querySelector('button').click()").unwrap();
}

fn background(browser: &mut Browser, scheme: &str) -> Value {
    let features = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
    browser.call("Emulation.setEmulatedMedia", &features).unwrap();
    browser.evaluate("getComputedStyle(document.body).backgroundColor").unwrap()
}

#[test]
#[ignore = "slow: installs and starts Chromium"]
fn page_asks_for_the_token_and_shows_user_text_as_text() {
    let mut browser = Browser::start().unwrap();
    let mut rig = Rig::with_tables("page_browser", &["public.outbox"]);
    let relay = relay_with_dead_letters(&mut rig);
    rig.sql(&format!(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) \
         VALUES (gen_random_uuid(), '{HOSTILE_ROUTE}', repeat('w', 200), 'Changed', '1', 0)"
    ));
    let url = format!("http://{}/", relay.http_address(LIMIT).unwrap());
    browser.call("Page.navigate", &json!({ "url": url })).unwrap();
    assert!(!wait_for_text(&mut browser, "Enter the token").contains(rig.database.name()));
    enter_token(&mut browser, "wrong");
    wait_for_text(&mut browser, "The token is wrong");
    enter_token(&mut browser, TOKEN);

    wait_for_text(&mut browser, "Healthy, but 2 events have failed");
    wait_for_text(&mut browser, HOSTILE_ROUTE);
    let text = wait_for_text(&mut browser, r"<img src=x onerror=document.body.remove()>\u001b[2J\u202e\u000astate");
    assert!(text.contains("[record_") && !text.contains(PAYLOAD), "{text}");
    assert_eq!(browser.evaluate("document.querySelectorAll('main img, main script').length").unwrap(), 0);
    let curves = "[...document.querySelectorAll('.curve')].filter(curve => curve.getTotalLength() > 0).length";
    wait_until("three curves", LIMIT, || browser.evaluate(curves).unwrap() == 3).unwrap();

    assert_ne!(background(&mut browser, "light"), background(&mut browser, "dark"));
    let phone = json!({ "width": 360, "height": 740, "deviceScaleFactor": 1, "mobile": true });
    browser.call("Emulation.setDeviceMetricsOverride", &phone).unwrap();
    assert_eq!(browser.evaluate("document.documentElement.scrollWidth").unwrap(), 360);

    // The tab keeps the token across a reload.
    browser.evaluate("document.body.replaceChildren(); location.reload()").unwrap();
    wait_for_text(&mut browser, HOSTILE_ROUTE);
    relay.sigstop().unwrap();
    wait_for_text(&mut browser, "The relay does not respond");
    relay.sigcont().unwrap();
    wait_for_text(&mut browser, "Healthy, but 2 events have failed");

    let requests = browser.events("Network.requestWillBeSent").map(|event| event["request"]["url"].as_str().unwrap());
    let mut paths: Vec<&str> = requests.map(|request| request.strip_prefix(&url).unwrap_or(request)).collect();
    paths.retain(|path| *path != "data:,");
    paths.sort_unstable();
    paths.dedup();
    assert_eq!(paths, ["", "status.json"]);
    let violations = browser.events("Log.entryAdded").filter(|event| event["entry"]["source"] == "security");
    let errors: Vec<_> = violations.chain(browser.events("Runtime.exceptionThrown")).collect();
    assert!(errors.is_empty(), "{errors:?}");
}
