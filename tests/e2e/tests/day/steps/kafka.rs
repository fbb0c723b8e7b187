//! The step that reads a service's log with a Kafka client.

use anyhow::ensure;

use crate::site::has_kcat;
use crate::{Day, until};

impl Day {
    pub(super) async fn kafka(&mut self) -> anyhow::Result<()> {
        if !has_kcat() {
            return Ok(());
        }
        // This log may have been trimmed, archived, restored or recovered.
        let log = self.any(&self.logs());
        let offsets = until(async || {
            let (printed, ending) =
                self.site.kcat(&format!("-C -t {log} -p 0 -c 20 -f %o,")).await?;
            ending.map(|()| printed)
        })
        .await?;
        let offsets =
            offsets.split_terminator(',').map(str::parse).collect::<Result<Vec<u64>, _>>()?;
        ensure!(offsets.is_sorted_by(|one, next| one + 1 == *next), "{log} is read as {offsets:?}");
        Ok(())
    }
}
