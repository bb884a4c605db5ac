//! Lists the devices of a small group as of one log index. It uses the group index, so that a call
//! to ten devices does not scan ten million rows.

use compact_str::CompactString;

use super::{device_class::DeviceClass, row::Row, tables::Tables};
use crate::{limits::GROUP_INDEX_LIST_ROWS, model::ids::LogIndex};

impl Tables {
    /// Returns the applied index and the ids of the group's devices in the selected classes, in
    /// arbitrary order.
    ///
    /// Blocks the apply loop while reading. Returns `None` if the group is so large that this would
    /// take too long.
    pub(super) fn small_group(
        &self,
        namespace: &str,
        group: &str,
        is_selected: impl Fn(&DeviceClass) -> bool,
    ) -> Option<(LogIndex, Vec<CompactString>)> {
        self.small_group_rows(namespace, group, is_selected, |row| row.device.clone())
    }

    /// Like [`Self::small_group`], but returns what `read` takes from each row.
    pub(super) fn small_group_rows<T>(
        &self,
        namespace: &str,
        group: &str,
        is_selected: impl Fn(&DeviceClass) -> bool,
        read: impl Fn(&Row) -> T,
    ) -> Option<(LogIndex, Vec<T>)> {
        let _entry = self.begin_entry();
        let groups = self.groups.read();
        let (mut classes, mut size) = (Vec::new(), 0);
        for class in groups.group(namespace, group).into_iter().flat_map(|group| group.classes()) {
            // Count classes towards the limit too. There are many if each device has a unique
            // label.
            size += 1;
            if is_selected(class) {
                size += class.count() as usize;
                classes.push(class);
            }
            if size > GROUP_INDEX_LIST_ROWS {
                return None;
            }
        }
        let numbers = classes.into_iter().flat_map(|class| class.members());
        let devices = numbers.filter_map(|number| self.read_number(number, &read));
        Some((self.applied(), devices.collect()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{
        model::{
            ids::{AttachNumber, DeviceKey, Epoch, InstanceId, UnixMillis},
            profile::Profile,
            record::RecordOwner,
        },
        view::{
            RegistryView,
            writer::{RowContent, Writer},
        },
    };

    #[test]
    fn devices_of_small_and_large_groups_are_found() {
        let mut writer = Writer::new();
        for number in 0..=GROUP_INDEX_LIST_ROWS {
            let key = DeviceKey::new("", &format!("{number:05}"));
            let groups = if number % 4_000 == 7 { vec!["all", "few"] } else { vec!["all"] };
            let content = RowContent {
                epoch: Epoch(1),
                instance: InstanceId(1),
                attach_number: AttachNumber(1),
                profile: Arc::new(Profile::new(groups, [("site", "one")], ["echo"], 1)),
                owner: RecordOwner::Device { away_since: UnixMillis(1) },
                holder: None,
                is_dismissed: false,
                last_end: None,
            };
            let entry = writer.find(&key);
            writer.put(entry, &key, content);
        }
        let small = |group| writer.tables().small_group("default", group, |_| true);
        assert!(
            small("all").is_none(),
            "large group should not be read in one step, which would block the next entry"
        );
        assert_eq!(small("few").map(|(_, devices)| devices.len()), Some(3));
        assert_eq!(small("none"), Some((LogIndex(0), Vec::new())));
        let view = RegistryView::over(Arc::clone(writer.tables()));
        assert_eq!(view.group_devices("", "few", &[("site", "one")]), ["00007", "04007", "08007"]);
        assert_eq!(view.group_devices("", "few", &[("site", "two")]), [""; 0]);
        assert_eq!(view.group_devices("", "all", &[]).len(), GROUP_INDEX_LIST_ROWS + 1);
    }
}
