//! Instances of an example, installed as a user would: in an empty folder, from the wheel and the jar alone.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, ensure};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::root;

pub(crate) const LANGUAGES: [&str; 3] = ["Rust", "Java", "Python"];

/// Where instances run, and what they connect to.
#[derive(Clone)]
pub(crate) struct Site {
    pub(crate) folder: PathBuf,
    pub(crate) nodes: String,
    pub(crate) example: Example,
}

#[derive(Clone)]
pub(crate) enum Example {
    Inventory { database: String },
    Tickets,
}

impl Example {
    /// The name of its folder and Python module, its Java class, and its Rust program.
    fn names(&self) -> [&'static str; 3] {
        match self {
            Self::Inventory { .. } => ["inventory", "Inventory", env!("CARGO_BIN_EXE_inventory")],
            Self::Tickets => ["tickets", "Tickets", env!("CARGO_BIN_EXE_tickets")],
        }
    }
}

impl Site {
    pub(crate) async fn install(&self) -> anyhow::Result<()> {
        let [name, class, _] = self.example.names();
        let built = root().join("bindings/target/dist");
        let example = root().join("examples").join(name);
        let mut files =
            vec![example.join(format!("{name}.py")), example.join(format!("{class}.java"))];
        files.extend(fs::read_dir(built)?.flatten().map(|entry| entry.path()));
        for file in &files {
            fs::copy(file, self.folder.join(file.file_name().context("it has a name")?))?;
        }
        let install = "python3 -m venv --without-pip python && pip --python python install -q \
            --no-compile --no-index --find-links . waltz 'psycopg[binary]' rpds-py && javac -cp '*' *.java";
        let mut shell = Command::new("sh");
        let status = shell.args(["-c", install]).current_dir(&self.folder).status().await?;
        ensure!(status.success(), "{install} fails");
        Ok(())
    }

    pub(crate) fn start(&self, language: &str) -> anyhow::Result<Instance> {
        let [name, class, rust] = self.example.names();
        let (program, arguments): (PathBuf, &[&str]) = match language {
            "Rust" => (rust.into(), &[]),
            "Java" => (
                on_path("java")?,
                &[
                    "-XX:TieredStopAtLevel=1",
                    "--enable-native-access=ALL-UNNAMED",
                    "-cp",
                    ".:*",
                    class,
                ],
            ),
            _ => (self.folder.join("python/bin/python"), &["-m", name]),
        };
        let log = File::options().create(true).append(true).open(self.log(language))?;
        let mut command = Command::new(program);
        command
            .args(arguments)
            .current_dir(&self.folder)
            .env_clear()
            .env("WALTZ_SERVER", &self.nodes);
        match &self.example {
            Example::Inventory { database } => {
                command.env("DATABASE_URL", database).env("JDBC_URL", jdbc_url(database)?);
            }
            Example::Tickets if language == "Rust" => {
                command.args(["--commands", "--node"]).args(self.nodes.split(',').next());
            }
            Example::Tickets => {}
        }
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()?;
        let input = child.stdin.take().context("it is piped")?;
        let output = BufReader::new(child.stdout.take().context("it is piped")?).lines();
        Ok(Instance { child, input, output })
    }

    pub(crate) fn log(&self, language: &str) -> PathBuf {
        self.folder.join(format!("{language}.log"))
    }
}

/// Turns a `postgres://` URL into JDBC's form.
pub(crate) fn jdbc_url(url: &str) -> anyhow::Result<String> {
    let (user, place) = url["postgres://".len()..].split_once('@').context("no user")?;
    let (place, _) = place.split_once('?').unwrap_or((place, ""));
    Ok(format!("jdbc:postgresql://{place}?user={user}"))
}

fn on_path(program: impl AsRef<Path>) -> anyhow::Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut files = std::env::split_paths(&path).map(|folder| folder.join(&program));
    files.find(|file| file.exists()).context("there is no Java")
}

pub(crate) struct Instance {
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Instance {
    pub(crate) async fn ask(&mut self, line: &str) -> anyhow::Result<String> {
        self.input.write_all(format!("{line}\n").as_bytes()).await?;
        self.output.next_line().await?.context("it has ended by itself")
    }

    pub(crate) async fn kill(&mut self) -> anyhow::Result<()> {
        Ok(self.child.kill().await?)
    }

    /// It ends well at the end of its input.
    pub(crate) async fn finish(self) -> anyhow::Result<()> {
        let Self { mut child, input, .. } = self;
        drop(input);
        ensure!(child.wait().await?.success(), "it fails as it ends");
        Ok(())
    }
}
