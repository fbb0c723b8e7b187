//! The names under which operators see an application and its process.

use std::env;

use crate::connection::client::Client;
use crate::connection::shared::Shared;

/// OpenTelemetry's variable, which many deployments set already.
const VARIABLE: &str = "OTEL_SERVICE_NAME";

/// # Naming the service
impl Client {
    /// Sets the name under which `waltz status`, the console and alerts show this client while it is stalled. The
    /// default is the environment variable `OTEL_SERVICE_NAME`, or else the program's name.
    pub fn set_service_name(&self, name: impl Into<String>) {
        self.shared.service_name.send_replace(Some(name.into()));
    }
}

/// Returns the names of the service and of its instance.
pub(super) fn names_of(shared: &Shared) -> (String, String) {
    // A client on a runtime of its own may be simulated, and must then not depend on the process.
    let is_real = shared.telemetry.aloud;
    let service = shared.service_name.borrow().clone().or_else(|| is_real.then(program_name)?);
    let instance = if is_real { process_name() } else { "an unknown process".to_owned() };
    (service.unwrap_or_else(|| "unnamed".to_owned()), instance)
}

fn program_name() -> Option<String> {
    let configured = env::var(VARIABLE).ok().filter(|name| !name.is_empty());
    configured
        .or_else(|| Some(env::current_exe().ok()?.file_name()?.to_string_lossy().into_owned()))
}

fn process_name() -> String {
    let host =
        std::fs::read_to_string("/proc/sys/kernel/hostname").or_else(|_| env::var("HOSTNAME"));
    format!(
        "process {} on {}",
        std::process::id(),
        host.as_deref().map_or("an unknown host", str::trim)
    )
}
