//! Lists the connected devices as of one log index. Unlike the other multi-row lookups, it never
//! observes a partially applied entry.

use std::ops::ControlFlow;

use super::{RegistryView, device_class::DeviceClass};
use crate::model::ids::{LogIndex, namespace_or_default};

/// Selects devices by namespace, group and labels.
#[derive(Debug, Clone, Copy)]
pub struct DeviceSelector<'a> {
    /// An empty string selects the default namespace.
    pub namespace: &'a str,
    /// If set, the devices must belong to this group.
    pub group: Option<&'a str>,
    /// The devices must match all of these labels.
    pub labels: &'a [(&'a str, &'a str)],
}

impl RegistryView {
    /// Calls `visit` with the id of each selected device that was connected and enabled as of a
    /// single log index, and returns that index. The order is arbitrary. Stops early if `visit`
    /// breaks.
    ///
    /// For a small group, only the group's rows are read. Otherwise the next entry is blocked while
    /// the chunk pointers are cloned (at most 1 ms per million rows), and then all rows are scanned
    /// without a lock (about 10 ms per million).
    pub fn visit_connected(
        &self,
        selector: &DeviceSelector<'_>,
        mut visit: impl FnMut(&str) -> ControlFlow<()>,
    ) -> LogIndex {
        let namespace = namespace_or_default(selector.namespace);
        let tables = self.tables.load();
        let is_callable = |class: &DeviceClass| {
            class.enabled
                && class.valid_holder().is_some()
                && class.profile.carries(selector.labels.iter().copied())
        };
        let small = selector.group.and_then(|group| tables.small_group(namespace, group, is_callable));
        if let Some((index, devices)) = small {
            for device in &devices {
                if visit(device).is_break() {
                    break;
                }
            }
            return index;
        }
        let rows = tables.consistent_rows();
        for row in rows.chunks.iter().flat_map(|chunk| chunk.iter().flatten()) {
            let class = &row.class;
            let is_selected = class.enabled
                && class.namespace == namespace
                && class.holder.as_deref().is_some_and(|holder| rows.was_up(holder))
                && selector.group.is_none_or(|group| class.profile.belongs_to(group))
                && class.profile.carries(selector.labels.iter().copied());
            if is_selected && visit(&row.device).is_break() {
                break;
            }
        }
        rows.index
    }
}
