//! Tests admin requests that are retried because a connection broke before their answer arrived.

use std::process::Output;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use waltz_test_proxy::{Connection, Direction, Proxy, Verdict};

use crate::archive_follow::append;
use crate::support::{Node, assert_fails, bounded_command, stdout, wait_until};

/// The fault of a [`LossyProxy`]. It begins with the first request that contains the text.
#[derive(Debug, Clone, Copy)]
enum Loss {
    Request(&'static str),
    Answer(&'static str),
}

/// A proxy that loses one request or its answer, and then forwards nothing until the test breaks the connection.
struct LossyProxy {
    proxy: Proxy,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    next_loss: Mutex<Option<Loss>>,
    is_blocked: AtomicBool,
}

impl State {
    /// Whether these bytes are forwarded.
    fn forwards(&self, direction: Direction, bytes: &[u8]) -> bool {
        let is_due = |loss: &mut Loss| {
            let (Loss::Request(text) | Loss::Answer(text)) = *loss;
            direction == Direction::ToServer
                && bytes.windows(text.len()).any(|window| window == text.as_bytes())
        };
        let Some(loss) = self.next_loss.lock().unwrap().take_if(is_due) else {
            return !self.is_blocked.load(Ordering::SeqCst);
        };
        self.is_blocked.store(true, Ordering::SeqCst);
        matches!(loss, Loss::Answer(_))
    }
}

impl LossyProxy {
    fn start(node: &Node) -> Self {
        let state = Arc::<State>::default();
        let (address, shared) = (node.address.clone(), state.clone());
        let proxy = Proxy::start_with(move |mut connection: Connection| {
            let (address, state) = (address.clone(), shared.clone());
            async move {
                let inspect = |direction, bytes: &[u8]| {
                    let forwards = state.forwards(direction, bytes);
                    let state = state.clone();
                    async move {
                        if forwards {
                            return Verdict::Forward;
                        }
                        while state.is_blocked.load(Ordering::SeqCst) {
                            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
                        }
                        Verdict::Abort
                    }
                };
                connection.forward_with(address, inspect).await
            }
        });
        Self { proxy, state }
    }

    /// Runs a command through the proxy. The connection breaks once `meanwhile` has returned.
    fn run(&self, loss: Loss, command: &str, meanwhile: impl FnOnce()) -> Output {
        *self.state.next_loss.lock().unwrap() = Some(loss);
        let server = format!("--server={}", self.proxy.address());
        let mut program = bounded_command();
        program.args(command.split(' ')).arg(server);
        std::thread::scope(|scope| {
            let running = scope.spawn(|| program.output().unwrap());
            wait_until(|| self.state.is_blocked.load(Ordering::SeqCst), "the request is not sent");
            meanwhile();
            self.state.is_blocked.store(false, Ordering::SeqCst);
            running.join().unwrap()
        })
    }
}

fn await_log(node: &Node, name: &str, exists: bool) {
    let is_listed = || stdout(&node.run(["admin", "log", "list"])).contains(name);
    wait_until(|| is_listed() == exists, "the first attempt does not take effect");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_whose_answer_was_lost_succeeds() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);
    append(&node, 0, 1);
    let proxy = LossyProxy::start(&node);
    for (command, name, exists) in [
        ("admin log create orders", "orders", true),
        ("admin log alter orders --rename=sales", "sales", true),
        ("admin log delete sales --yes", "sales", false),
    ] {
        let output = proxy.run(Loss::Answer(name), command, || await_log(&node, name, exists));
        assert!(output.status.success(), "{command}: {output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_fails_if_another_caller_has_created_the_same_log() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);
    append(&node, 0, 1);
    let proxy = LossyProxy::start(&node);
    let output = proxy.run(Loss::Request("orders"), "admin log create orders", || {
        assert!(node.run(["admin", "log", "create", "orders"]).status.success());
    });
    assert_fails(&output, 1, "could not create log");
}
