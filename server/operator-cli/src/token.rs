//! `waltz token`: generates an access token, and the line with its hash for the nodes' token file.

use clap::Args;
use serde::Serialize;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_core::access::{LogPattern, Role, TokenHash};
use waltz_runtime_tokio::runtime::random;

#[derive(Debug, Args)]
pub struct TokenArgs {
    /// The token's role: reader, writer or admin
    #[arg(value_name = "ROLE", value_parser = client_role)]
    role: Role,

    /// Limit the token to these logs: a name, or a prefix such as payments.*
    #[arg(long = "log", value_name = "LOGS")]
    logs: Option<LogPattern>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Printed {
    token: String,
    line: String,
}

pub fn run(args: &TokenArgs) -> anyhow::Result<Exit> {
    let token: String = (0..4).map(|_| format!("{:016x}", random())).collect();
    let hash = TokenHash::of(&token);
    let line = match &args.logs {
        Some(logs) if args.role == Role::Admin => {
            anyhow::bail!(
                "the admin role applies to the whole cluster and can't be limited to {logs}"
            )
        }
        Some(logs) => format!("{} {logs} {hash}", args.role),
        None => format!("{} {hash}", args.role),
    };
    let mut output = Output::new();
    if args.json {
        output.json(&Printed { token, line })?;
    } else {
        output.line(format_args!("for the client's --token-file: {token}"))?;
        output.line(format_args!("for the nodes' token file: {line}"))?;
    }
    output.flush()?;
    Ok(Exit::Success)
}

fn client_role(text: &str) -> Result<Role, String> {
    match text.parse()? {
        Role::Node => Err("nodes authenticate with certificates, not with tokens".to_owned()),
        role => Ok(role),
    }
}
