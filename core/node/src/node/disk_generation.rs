//! The node's part in detecting a rolled-back disk: it writes disk generations to the journal, and resumes waiting
//! replica requests once the agent has checked the disk against the cluster metadata.

use waltz_cluster::agent::AgentEvent;
use waltz_cluster::metadata::DiskGeneration;
use waltz_io::{Context, Ticket};

use super::Body;

impl Body {
    /// The agent says something of this node's disk.
    pub(super) fn on_disk_event(&mut self, cx: &mut Context<'_>, event: &AgentEvent) {
        match event {
            AgentEvent::Stamp { kept } => self.note_generations(cx, kept),
            AgentEvent::DiskSetBack => self.storage.mark_set_back(),
            _ => {}
        }
        if self.agent.is_disk_known() {
            for ((caller, _), call) in std::mem::take(&mut self.waiting) {
                self.ask_replica(cx, caller, call);
            }
        }
    }

    fn note_generations(&mut self, cx: &mut Context<'_>, kept: &[DiskGeneration]) {
        self.quorum.note_stamps(cx, kept);
        self.stamped_at = Some(cx.tickets.appended);
    }

    /// Everything up to a ticket is durable: disk generations may be, too.
    pub(super) fn on_generations_durable(&mut self, up_to: Ticket) {
        if self.stamped_at.take_if(|ticket| *ticket <= up_to).is_some() {
            self.agent.on_stamped();
        }
    }
}
