//! A headless browser, driven over a pipe as its developer tools do it: each message is JSON and ends with a
//! zero byte.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

/// What nothing on a page takes.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How often to look whether it is there.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// A browser with one page.
pub(crate) struct Browser {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    session: Option<String>,
    calls: u64,
    /// What went wrong on the page: exceptions, and what it was not allowed to do.
    trouble: Vec<String>,
    _profile: tempfile::TempDir,
}

impl Browser {
    /// Starts chromium.
    pub(crate) fn start() -> Self {
        let profile = tempfile::tempdir().unwrap();
        // It reads messages from its file 3 and writes them to 4.
        let mut child = Command::new("sh")
            .args(["-c", r#"exec "$@" 3<&0 4>&1 </dev/null >/dev/null"#, "sh"])
            .arg("chromium")
            .args(["--headless=new", "--no-sandbox", "--disable-gpu", "--remote-debugging-pipe"])
            .args(["--no-first-run", "--disable-background-networking", "--disable-sync"])
            .args(["--disable-component-update", "--window-size=1280,800"])
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("the browser starts");
        let input = child.stdin.take().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let mut browser = Self {
            child,
            input,
            output,
            session: None,
            calls: 0,
            trouble: Vec::new(),
            _profile: profile,
        };
        let opened = browser.call("Target.createTarget", json!({"url": "about:blank"}));
        let attach = json!({"targetId": opened["targetId"], "flatten": true});
        let attached = browser.call("Target.attachToTarget", attach);
        browser.session = attached["sessionId"].as_str().map(str::to_owned);
        for domain in ["Page", "Runtime", "Log"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        browser
    }

    #[track_caller]
    fn call(&mut self, method: &str, parameters: Value) -> Value {
        let answer = self.try_call(method, parameters);
        answer.unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    /// Asks the browser; its error, if it has one.
    fn try_call(&mut self, method: &str, parameters: Value) -> Result<Value, Value> {
        self.calls += 1;
        let mut message = json!({"id": self.calls, "method": method, "params": parameters});
        if let Some(session) = &self.session {
            message["sessionId"] = session.as_str().into();
        }
        self.input.write_all(format!("{message}\0").as_bytes()).expect("the browser listens");
        loop {
            let mut answer = Vec::new();
            self.output.read_until(0, &mut answer).expect("the browser answers");
            assert_eq!(answer.pop(), Some(0), "the browser has ended");
            let mut answer: Value = serde_json::from_slice(&answer).expect("it is JSON");
            if answer["id"] == self.calls {
                return match answer["error"].take() {
                    Value::Null => Ok(answer["result"].take()),
                    error => Err(error),
                };
            }
            let event = &answer["params"];
            match answer["method"].as_str() {
                Some("Runtime.exceptionThrown") => {
                    self.trouble.push(event["exceptionDetails"].to_string());
                }
                // What the network says is the page's to show.
                Some("Log.entryAdded") if event["entry"]["source"] != "network" => {
                    self.trouble.push(event["entry"]["text"].to_string());
                }
                _ => {}
            }
        }
    }

    /// Makes the screen that of a phone.
    pub(crate) fn be_phone(&mut self) {
        let screen = json!({"width": 375, "height": 667, "deviceScaleFactor": 2, "mobile": true});
        self.call("Emulation.setDeviceMetricsOverride", screen);
    }

    /// Saves a picture of the page in the directory `WALTZ_TEST_SCREENSHOTS`, if that variable is set.
    pub(crate) fn screenshot(&mut self, name: &str) {
        let Ok(directory) = std::env::var("WALTZ_TEST_SCREENSHOTS") else { return };
        let base64 = self.call("Page.captureScreenshot", json!({}))["data"].take();
        let bytes = self.eval(&format!("Array.from(atob({base64}), (byte) => byte.charCodeAt(0))"));
        let bytes: Vec<u8> = serde_json::from_value(bytes).expect("the browser returns bytes");
        std::fs::write(format!("{directory}/{name}.png"), bytes).expect("the directory exists");
    }

    /// Opens an address.
    pub(crate) fn open(&mut self, address: &str) {
        self.call("Page.navigate", json!({"url": address}));
    }

    /// What an expression of JavaScript comes to on the page.
    #[track_caller]
    pub(crate) fn eval(&mut self, expression: &str) -> Value {
        let asked = json!({"expression": expression, "awaitPromise": true, "returnByValue": true});
        let mut told = self.call("Runtime.evaluate", asked);
        assert!(told["exceptionDetails"].is_null(), "{expression}: {told}");
        told["result"]["value"].take()
    }

    /// Waits until an expression is true.
    #[track_caller]
    pub(crate) fn until(&mut self, expression: &str) {
        self.until_within(expression, TIMEOUT);
    }

    #[track_caller]
    fn until_within(&mut self, expression: &str, timeout: Duration) {
        let begun = Instant::now();
        while !self.holds(expression) {
            if begun.elapsed() > timeout {
                let text = self.eval("document.body.innerText");
                panic!("{expression} does not come true; the page says {text}");
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }

    /// Whether an expression is true on the page. On one that is being left nothing is.
    fn holds(&mut self, expression: &str) -> bool {
        let asked = json!({"expression": format!("Boolean({expression})"), "returnByValue": true});
        match self.try_call("Runtime.evaluate", asked) {
            Ok(told) => {
                assert!(told["exceptionDetails"].is_null(), "{expression}: {told}");
                told["result"]["value"] == true
            }
            Err(error) => {
                let why = error["message"].as_str().unwrap_or_default();
                let is_left = ["navigated", "context was destroyed", "Cannot find context"];
                assert!(is_left.iter().any(|part| why.contains(part)), "{expression}: {error}");
                false
            }
        }
    }

    /// Waits until the page shows a text.
    #[track_caller]
    pub(crate) fn until_shown(&mut self, text: &str) {
        self.until_shown_within(text, TIMEOUT);
    }

    /// The same, where the page promises to take no longer than this.
    #[track_caller]
    pub(crate) fn until_shown_within(&mut self, text: &str, timeout: Duration) {
        self.until_within(&format!("document.body?.innerText.includes({})", json!(text)), timeout);
    }

    /// Presses a key, such as `a`, `Enter` or `ArrowDown`.
    pub(crate) fn press(&mut self, key: &str) {
        let text = match key {
            "Enter" => "\r",
            key if key.chars().count() == 1 => key,
            _ => "",
        };
        let code = match key {
            "Enter" => 13,
            "Escape" => 27,
            "ArrowDown" => 40,
            "End" => 35,
            _ => 0,
        };
        let kind = if text.is_empty() { "rawKeyDown" } else { "keyDown" };
        for kind in [kind, "keyUp"] {
            let mut event = json!({"type": kind, "key": key, "windowsVirtualKeyCode": code});
            if kind == "keyDown" {
                event["text"] = text.into();
            }
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    /// Types a text.
    pub(crate) fn write(&mut self, text: &str) {
        for letter in text.chars() {
            self.press(&letter.to_string());
        }
    }

    /// Clicks with the mouse on the first button or link whose text begins so. An update of the page may move it away
    /// from under the mouse. Such a click reaches nothing else, and is repeated.
    #[track_caller]
    pub(crate) fn click(&mut self, text: &str) {
        let begun = Instant::now();
        loop {
            let place = self.aim_at(text);
            self.mouse("mousePressed", &place);
            self.mouse("mouseReleased", &place);
            if !self.holds("window.aim") {
                return;
            }
            assert!(begun.elapsed() < TIMEOUT, "no click reaches {text:?}");
        }
    }

    /// Clicks once, and does something else between pressing and releasing the mouse button.
    #[track_caller]
    pub(crate) fn click_slowly(&mut self, text: &str, meanwhile: impl FnOnce(&mut Self)) {
        let place = self.aim_at(text);
        self.mouse("mousePressed", &place);
        meanwhile(self);
        let place = self.aim_at(text);
        self.mouse("mouseReleased", &place);
    }

    /// Scrolls to a button or link, and returns the coordinates of its center. The element stays in `window.aim` until
    /// a click reaches it. Clicks on anything else are blocked until then.
    #[track_caller]
    fn aim_at(&mut self, text: &str) -> Value {
        self.until(&format!(
            "(() => {{
                window.aim = [...document.querySelectorAll('dialog[open] button, button, a')]
                    .find((one) => one.textContent.startsWith({}) && !one.disabled && one.offsetParent);
                return window.aim;
            }})()",
            json!(text)
        ));
        self.eval(
            "(() => {
                window.guardAim ??= (event) => {
                    if (window.aim?.contains(event.target)) window.aim = undefined;
                    else if (window.aim) { event.preventDefault(); event.stopImmediatePropagation(); }
                };
                addEventListener('click', window.guardAim, true);
                window.aim.scrollIntoView({ block: 'center' });
                const box = window.aim.getBoundingClientRect();
                return [box.x + box.width / 2, box.y + box.height / 2];
            })()",
        )
    }

    fn mouse(&mut self, kind: &str, place: &Value) {
        let event =
            json!({"type": kind, "x": place[0], "y": place[1], "button": "left", "clickCount": 1});
        self.call("Input.dispatchMouseEvent", event);
    }

    /// Makes sure that the page has met no error, and did nothing that it may not do.
    #[track_caller]
    pub(crate) fn assert_untroubled(&mut self) {
        self.eval("1");
        assert_eq!(self.trouble, Vec::<String>::new());
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // All of its processes end with it.
        let _ = self.input.write_all(b"{\"id\":0,\"method\":\"Browser.close\"}\0");
        let _ = self.child.wait();
    }
}
