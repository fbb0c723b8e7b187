//! Tests clients whose token is revoked: they read its file again, and their errors name the denial.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;
use waltz_client::{
    AppendRequest, Client, ClientConfig, Mark, NoDatabase, PartitionId, SubmitOptions,
    TransactionBuilder, read_settings,
};
use waltz_core::access::TokenHash;

use super::support::{Node, bounded_command, wait_until};

const P: PartitionId = PartitionId(0);
const DENIAL: &str = "gives no role to this token";

/// A node that takes tokens, and the file with the client's token. At first both have the token `old`.
struct Site {
    node: Node,
    directory: tempfile::TempDir,
}

impl Site {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        fs::write(at("tokens"), line("writer", "old")).unwrap();
        fs::write(at("token"), "old").unwrap();
        let tokens = format!("--tokens={}", at("tokens").display());
        let log = File::create(at("log")).unwrap();
        let node = Node::start_logging(&at("data"), &["--partitions=1", &tokens], log.into());
        Self { node, directory }
    }

    fn at(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The configuration that Python and Java would get from these settings.
    fn config(&self) -> ClientConfig {
        let settings = [
            ("server".to_owned(), self.node.address.clone()),
            ("token_file".to_owned(), self.at("token").display().to_string()),
        ];
        read_settings(std::iter::empty(), &settings).unwrap()
    }

    async fn connect(&self) -> Client {
        let client = Client::connect(self.config(), NoDatabase::newest()).await.unwrap();
        append(&client).await.unwrap();
        client
    }

    fn rewrite_token(&self, token: &str) {
        fs::write(self.at("token"), token).unwrap();
    }

    /// Replaces the node's tokens, and waits until it goes by them.
    fn accept_only(&self, lines: &[String]) {
        fs::write(self.at("tokens"), lines.concat() + &line("reader", "witness")).unwrap();
        fs::write(self.at("witness"), "witness").unwrap();
        self.node.signal(Signal::HUP);
        let witness = format!("--token-file={}", self.at("witness").display());
        wait_until(
            || self.node.run(["status", &witness]).status.success(),
            "the node reloads nothing",
        );
    }
}

fn line(role: &str, token: &str) -> String {
    format!("{role} {}\n", TokenHash::of(token))
}

async fn append(client: &Client) -> Result<(), String> {
    client.append(P, AppendRequest::new("x")).await.map(drop).map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_and_its_feed_go_on_with_a_rewritten_token() {
    let site = Site::start();
    let read_before = site.config();
    let client = site.connect().await;
    let mut feed = client.feed(P, Mark::NONE);
    feed.next().await.unwrap().unwrap();

    // The node does not know the new token yet, so the client has to keep the old one.
    site.rewrite_token("new");
    append(&client).await.unwrap();
    site.accept_only(&[line("writer", "new")]);
    client.flush().await.unwrap();
    append(&client).await.unwrap();
    for _ in 0..2 {
        feed.next().await.unwrap().unwrap();
    }
    let late = Client::connect(read_before, NoDatabase::newest()).await.unwrap();
    append(&late).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_name_the_denial_until_the_file_has_a_valid_token() {
    let site = Site::start();
    let client = site.connect().await;
    site.rewrite_token("");
    site.accept_only(&[line("writer", "new")]);
    wait_until(|| client.is_spent(), "the client is not turned away");

    let timeout = Duration::from_millis(300);
    let appended = client.append(P, AppendRequest::new("x").timeout(timeout)).await;
    let options = SubmitOptions::default().timeout(timeout);
    let decide = |builder: TransactionBuilder| async { Ok(builder.commit(())) };
    let submitted = client.submit_fn_with(P, options, decide).await;
    let errors = [appended.unwrap_err().to_string(), submitted.unwrap_err().to_string()];
    assert!(errors.iter().all(|error| error.contains(DENIAL)), "{errors:?}");
    site.rewrite_token("wrong");
    let refused = Client::connect(site.config(), NoDatabase::newest()).await;
    assert!(refused.unwrap_err().to_string().contains(DENIAL));

    site.rewrite_token("new");
    append(&client).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_that_has_only_lost_a_role_is_replaced_too() {
    let site = Site::start();
    let client = site.connect().await;
    site.rewrite_token("new");
    site.accept_only(&[line("reader", "old"), line("writer", "new")]);
    let refusal = append(&client).await.unwrap_err();
    assert!(refusal.contains("writer"), "{refusal}");
    let retries = async { while append(&client).await.is_err() {} };
    tokio::time::timeout(Duration::from_secs(30), retries).await.expect("the new token is used");
}

#[test]
fn a_command_goes_on_with_a_rewritten_token() {
    let site = Site::start();
    let flag = format!("--token-file={}", site.at("token").display());
    let append =
        || assert!(site.node.run(["append", "--partition=0", "--data=x", &flag]).status.success());
    append();
    let mut feed = bounded_command()
        .args(["feed", "--partition=0", "--follow", "--count=2", "--json", &flag])
        .arg(format!("--server={}", site.node.address))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut fed = BufReader::new(feed.stdout.take().unwrap()).lines();
    fed.next().expect("the first record").unwrap();
    site.rewrite_token("new");
    site.accept_only(&[line("writer", "new")]);
    append();
    fed.next().expect("the feed goes on").unwrap();
    assert!(feed.wait().unwrap().success());
}
