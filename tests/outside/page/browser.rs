//! A headless Chromium, driven by its DevTools protocol over two pipes.

use crate::support::{wait_for, Scratch};
use serde_json::{json, Value};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The protocol takes descriptors 3 and 4. Chromium's sandbox refuses root, and the pages are our own.
const START: &str = r#"exec chromium --headless --no-sandbox --disable-gpu --disable-dev-shm-usage --no-first-run \
    --disable-background-networking --disable-component-update --ignore-certificate-errors --window-size=1280,900 \
    --remote-debugging-pipe --user-data-dir="$0" 3<&0 4>&1 > /dev/null 2>&1 < /dev/null"#;

pub struct Browser {
    process: Child,
    answers: BufReader<ChildStdout>,
    session: Option<String>,
    calls: u64,
    /// Exceptions that nobody caught, and what the content policy refused.
    faults: Vec<String>,
    _profile: Scratch,
    _alone: MutexGuard<'static, ()>,
}

impl Browser {
    /// One runs at a time.
    pub fn start() -> Browser {
        static ALONE: Mutex<()> = Mutex::new(());
        Command::new("chromium").arg("--version").output().expect("chromium starts");
        let (alone, profile) = (ALONE.lock().unwrap_or_else(PoisonError::into_inner), Scratch::new("page-browser"));
        let mut command = Command::new("sh");
        command.args(["-c", START]).arg(&profile.0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("a shell");
        let (answers, faults) = (BufReader::new(process.stdout.take().expect("a pipe")), Vec::new());
        let mut browser =
            Browser { process, answers, session: None, calls: 0, faults, _profile: profile, _alone: alone };
        browser.open_tab();
        browser
    }

    /// Further calls go to a new tab. Returns the previous one, for [`Browser::switch_to`].
    pub fn open_tab(&mut self) -> Option<String> {
        let previous = self.session.take();
        // A tab in the background would close its stream.
        let wanted = json!({"url": "about:blank", "newWindow": true});
        let tab = self.call("Target.createTarget", wanted)["targetId"].take();
        let attached = self.call("Target.attachToTarget", json!({"targetId": tab, "flatten": true}));
        self.session = attached["sessionId"].as_str().map(String::from);
        for domain in ["Runtime", "Log", "Performance"] {
            self.call(&format!("{domain}.enable"), json!({}));
        }
        previous
    }

    pub fn switch_to(&mut self, tab: Option<String>) {
        self.session = tab;
    }

    /// Null if the browser refuses, as between two documents.
    pub fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.calls += 1;
        let mut call = json!({"id": self.calls, "method": method, "params": parameters});
        self.session.iter().for_each(|session| call["sessionId"] = json!(session));
        write!(self.process.stdin.as_ref().expect("a pipe"), "{call}\0").expect("the browser listens");
        loop {
            let mut bytes = Vec::new();
            self.answers.read_until(0, &mut bytes).expect("the browser answers");
            assert_eq!(bytes.pop(), Some(0), "the browser has ended");
            let mut message: Value = serde_json::from_slice(&bytes).expect("JSON");
            if message["id"] == self.calls {
                return message["result"].take();
            }
            if message["method"] == "Runtime.exceptionThrown" || message["params"]["entry"]["source"] == "security" {
                self.faults.push(message["params"].to_string());
            }
        }
    }

    pub fn go(&mut self, address: &str) {
        self.call("Page.navigate", json!({"url": address}));
    }

    /// The value of an expression, or of its promise. Null if it throws.
    pub fn value(&mut self, script: &str) -> Value {
        let asked = json!({"expression": script, "awaitPromise": true, "returnByValue": true});
        self.call("Runtime.evaluate", asked)["result"]["value"].take()
    }

    pub fn wait_until(&mut self, script: &str) {
        wait_for(script, || (self.value(script) == true).then_some(()));
    }

    /// What a person can read on the page.
    pub fn text(&mut self) -> String {
        self.value("document.body.innerText").as_str().unwrap_or_default().to_owned()
    }

    /// Waits until the page shows all of these, and returns its text.
    pub fn shows(&mut self, parts: &[&str]) -> String {
        let has_all = |text: &String| parts.iter().all(|part| text.contains(part));
        wait_for(&format!("the page to show {parts:?}"), || Some(self.text()).filter(has_all))
    }

    /// Presses `Tab`, `Enter` or a key with a letter.
    pub fn press(&mut self, key: &str) {
        let (code, text) = match key {
            "Tab" => (9, ""),
            "Enter" => (13, "\r"),
            letter => (0, letter),
        };
        for kind in ["keyDown", "keyUp"] {
            self.call(
                "Input.dispatchKeyEvent",
                json!({"type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text}),
            );
        }
    }

    /// Types into the field that has the focus, and presses a key.
    pub fn write(&mut self, text: &str, then: &str) {
        self.call("Input.insertText", json!({"text": text}));
        self.press(then);
    }

    pub fn had_no_fault(&mut self) {
        self.value("0");
        assert!(self.faults.is_empty(), "{}", self.faults.join("\n"));
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        if std::thread::panicking() && self.process.try_wait().is_ok_and(|ended| ended.is_none()) {
            eprintln!("--- the page\n{}\n--- its faults\n{}", self.text(), self.faults.join("\n"));
        }
        // It ends, with all its processes, when its pipe closes.
        drop(self.process.stdin.take());
        let _ = self.process.wait();
    }
}
