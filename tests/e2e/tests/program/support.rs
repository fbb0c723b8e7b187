//! Test helpers that run `waltz` processes, each with its own directory and port.

use std::cell::RefCell;
use std::io::{BufRead, BufReader};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitOptions};
use serde_json::Value;
use waltz_databases::Held;

/// The program under test.
pub(crate) const WALTZ: &str = env!("CARGO_BIN_EXE_waltz-tested");
/// A node that archives refuses appends when its file system is nearly full. With this variable, tests don't depend on
/// how full the machine's disk is.
const NO_DISK_RESERVE: (&str, &str) = ("WALTZ_STORAGE__KEEP_FREE", "0");

/// The pause between two polls of a condition. Most polls start a process, so a loop without a pause would take a whole
/// core from the nodes that it waits for, and from the other tests.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits up to a minute for a condition. The longer a check takes, the longer is the pause after it.
#[track_caller]
pub(crate) fn wait_until(mut is_so: impl FnMut() -> bool, what: &str) {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let began = Instant::now();
        if is_so() {
            return;
        }
        assert!(began < deadline, "waited in vain for this: {what}");
        std::thread::sleep((4 * began.elapsed()).clamp(POLL_INTERVAL / 10, 2 * POLL_INTERVAL));
    }
}

/// Whether `WALTZ_TEST_LONG` asks for all repetitions, as `.ci/release` does.
pub(crate) fn is_long_run() -> bool {
    std::env::var_os("WALTZ_TEST_LONG").is_some_and(|value| !value.is_empty() && value != "0")
}

/// A command prefix that starts an archiving node with these variables.
pub(crate) fn archiving_prefix(variables: &[(String, String)]) -> Vec<String> {
    let variables = variables.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let set = variables.chain([NO_DISK_RESERVE]).map(|(name, value)| format!("{name}={value}"));
    ["env".to_owned()].into_iter().chain(set).collect()
}

/// The program, stopped after five minutes with exit code 124, so that a hanging command fails its test instead of
/// blocking the whole run.
pub(crate) fn bounded_command() -> Command {
    let mut command = Command::new("timeout");
    command.args(["--foreground", "--verbose", "--kill-after=10", "300", WALTZ]);
    command
}

/// Runs the program to its end.
pub(crate) fn waltz<const N: usize>(args: [&str; N]) -> Output {
    bounded_command().args(args).stdin(Stdio::null()).output().expect("the program starts")
}

/// Standard output as text.
pub(crate) fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).expect("output is text")
}

/// Each line of standard output as JSON.
pub(crate) fn json_lines(output: &Output) -> Vec<Value> {
    stdout(output).lines().map(|line| serde_json::from_str(line).expect(line)).collect()
}

/// Each transaction that a feed printed as JSON, but for its time: every one has to have it.
pub(crate) fn fed(output: &Output) -> Vec<Value> {
    let mut lines = json_lines(output);
    for line in &mut lines {
        let time = line.as_object_mut().and_then(|line| line.remove("time"));
        assert!(time.is_some_and(|time| time.is_string()), "{line} has no time");
    }
    lines
}

/// Asserts that a command failed with this code and says this on standard error.
#[track_caller]
pub(crate) fn assert_fails(output: &Output, code: i32, expected: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{error}");
    assert!(error.contains(expected), "{error:?} does not say {expected:?}");
    assert!(!error.contains("panicked"), "{error}");
}

/// Sends a signal to a process.
pub(crate) fn signal(child: &Child, signal: Signal) {
    let id = i32::try_from(child.id()).ok().and_then(Pid::from_raw).expect("a process id");
    rustix::process::kill_process(id, signal).expect("it can be told");
    if signal == Signal::STOP {
        // Its threads stop one by one, and may answer until then.
        rustix::process::waitpid(Some(id), WaitOptions::UNTRACED).expect("it stops");
    }
}

/// Reserves a port until the test ends. A node's peers keep dialing its address after it has stopped. If a new node of
/// another test got that port, it would take itself for a wiped member of their cluster, and not create its own.
fn reserve_port() -> u16 {
    thread_local!(static RESERVED: RefCell<Vec<Held>> = RefCell::default());
    let port = Held::new(Ipv4Addr::LOCALHOST.into()).expect("a free port");
    let number = port.number();
    RESERVED.with_borrow_mut(|reserved| reserved.push(port));
    number
}

/// A single node, killed when dropped.
pub(crate) struct Node {
    child: Child,
    /// Where it listens.
    pub(crate) address: String,
    /// Where health checks are answered, if they are.
    pub(crate) health: Option<String>,
    /// Where the HTTP interface is, if there is one.
    pub(crate) http: Option<String>,
    /// Where the Kafka listener is, if there is one.
    pub(crate) kafka: Option<String>,
}

impl Node {
    /// Starts a complete node, on a free port unless the arguments name one.
    pub(crate) fn start(data: &Path, args: &[&str]) -> Self {
        Self::start_logging(data, args, Stdio::null())
    }

    /// The same, with its log going there.
    pub(crate) fn start_logging(data: &Path, args: &[&str], log: Stdio) -> Self {
        Self::start_in(&[], data, args, log)
    }

    /// The same, with these variables beside the test's own.
    pub(crate) fn start_in(
        variables: &[(String, String)],
        data: &Path,
        args: &[&str],
        log: Stdio,
    ) -> Self {
        let mut program = Command::new(WALTZ);
        program.envs([NO_DISK_RESERVE]).envs(variables.iter().cloned());
        Self::start_by(program, data, args, log)
    }

    /// The same, in a process that may have so many files and connections open.
    pub(crate) fn start_with_files(most: u32, data: &Path, args: &[&str]) -> Self {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"ulimit -n "$0" && exec "$@""#]).arg(most.to_string()).arg(WALTZ);
        Self::start_by(shell, data, args, Stdio::null())
    }

    /// Starts a complete node that may create a cluster only if `waltz init` has prepared its directory.
    pub(crate) fn start_without_init(data: &Path) -> Self {
        Self::launch(Command::new(WALTZ), data, &[], Stdio::null())
    }

    /// Starts a node with this command, which runs the program.
    pub(crate) fn start_by(mut program: Command, data: &Path, args: &[&str], log: Stdio) -> Self {
        program.env("WALTZ_NODE__INIT", "true");
        Self::launch(program, data, args, log)
    }

    fn launch(mut program: Command, data: &Path, args: &[&str], log: Stdio) -> Self {
        if !args.iter().any(|arg| arg.starts_with("--listen=")) {
            program.env("WALTZ_NODE__LISTEN", format!("127.0.0.1:{}", reserve_port()));
        }
        let mut child = program
            .args(["serve", "--json", "--while-stdin-open"])
            .arg(format!("--data={}", data.display()))
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .expect("the program starts");
        let mut line = String::new();
        let stdout = child.stdout.take().expect("standard output is piped");
        BufReader::new(stdout).read_line(&mut line).expect("the node says that it is ready");
        let ready: Value = serde_json::from_str(&line).expect(&line);
        assert_eq!(ready["ready"], true, "{ready}");
        let address = ready["listen"].as_str().expect("an address").to_owned();
        let [health, http, kafka] =
            ["health", "http", "kafka"].map(|name| ready[name].as_str().map(str::to_owned));
        Self { child, address, health, http, kafka }
    }

    /// Sends it a signal that it goes on after.
    pub(crate) fn signal(&self, wanted: Signal) {
        signal(&self.child, wanted);
    }

    /// The path of one of its files in `/proc`.
    pub(crate) fn proc_file(&self, name: &str) -> String {
        format!("/proc/{}/{name}", self.child.id())
    }

    /// Kills it without warning.
    pub(crate) fn kill(&mut self) {
        self.child.kill().expect("it can be killed");
        self.child.wait().expect("it ends");
    }

    /// Asks it to stop and returns how it ended.
    pub(crate) fn stop(&mut self) -> Option<i32> {
        signal(&self.child, Signal::TERM);
        // Waiting would close it, and the node would end by that.
        let _open = self.child.stdin.take();
        self.child.wait().expect("it ends").code()
    }

    /// Runs a command against it.
    pub(crate) fn run<const N: usize>(&self, args: [&str; N]) -> Output {
        self.run_with_input(args, "")
    }

    /// Runs a command against it that reads this from standard input.
    pub(crate) fn run_with_input<const N: usize>(
        &self,
        args: [&str; N],
        input: impl AsRef<[u8]>,
    ) -> Output {
        let mut child = bounded_command()
            .args(args)
            .arg(format!("--server={}", self.address))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the program starts");
        let mut stdin = child.stdin.take().expect("standard input is piped");
        std::io::Write::write_all(&mut stdin, input.as_ref()).expect("it reads its input");
        drop(stdin);
        child.wait_with_output().expect("the program ends")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}
