//! Lists devices as of one log index. Unlike the other multi-row lookups, it never
//! observes a partially applied entry.

use std::ops::ControlFlow;

use super::{RegistryView, device_class::DeviceClass, row::Row};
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
    /// Calls `visit` with the id of each selected, enabled device, and with whether it was connected, as of
    /// a single log index. Returns that index. The order is arbitrary. Stops early if `visit`
    /// breaks.
    ///
    /// For a small group, only the group's rows are read. Otherwise the next entry is blocked while
    /// the chunk pointers are cloned (at most 1 ms per million rows), and then all rows are scanned
    /// without a lock (about 10 ms per million).
    pub fn visit_enabled(
        &self,
        selector: &DeviceSelector<'_>,
        mut visit: impl FnMut(&str, bool) -> ControlFlow<()>,
    ) -> LogIndex {
        let namespace = namespace_or_default(selector.namespace);
        let tables = self.tables.load();
        let is_selected =
            |class: &DeviceClass| class.enabled && class.profile.carries(selector.labels.iter().copied());
        let read = |row: &Row| (row.device.clone(), row.class.valid_holder().is_some());
        let small =
            selector.group.and_then(|group| tables.small_group_rows(namespace, group, is_selected, read));
        if let Some((index, devices)) = small {
            let _ = devices.iter().try_for_each(|(device, is_connected)| visit(device, *is_connected));
            return index;
        }
        let rows = tables.consistent_rows();
        for row in rows.chunks.iter().flat_map(|chunk| chunk.iter().flatten()) {
            let class = &row.class;
            if class.namespace == namespace
                && selector.group.is_none_or(|group| class.profile.belongs_to(group))
                && is_selected(class)
                && visit(&row.device, class.holder.as_deref().is_some_and(|it| rows.was_up(it))).is_break()
            {
                break;
            }
        }
        rows.index
    }
}
