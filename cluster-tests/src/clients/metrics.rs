//! Parses a node's metrics in the Prometheus text format.

use std::time::Duration;

use anyhow::ensure;

use crate::{Node, wait_until};

/// One series and its value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Series<'a> {
    pub name: &'a str,
    labels: &'a str,
    pub value: f64,
}

impl<'a> Series<'a> {
    /// Parses all series of a metrics page.
    pub fn of_page(page: &'a str) -> impl Iterator<Item = Self> {
        page.lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
            let (series, value) = line.rsplit_once(' ')?;
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            Some(Self { name, labels, value: value.parse().ok()? })
        })
    }

    /// Sums the series that match `selector`, or returns `None` if none does. A selector is a
    /// metric name, optionally followed by all labels exactly as they appear on the page.
    pub fn find(page: &str, selector: &str) -> Option<f64> {
        let (name, labels) =
            selector.split_once('{').map_or((selector, None), |(name, all)| (name, Some(all)));
        let matches =
            |series: &Series<'_>| series.name == name && labels.is_none_or(|labels| series.labels == labels);
        Series::of_page(page).filter(matches).map(|series| series.value).reduce(|sum, value| sum + value)
    }

    /// Like [`Series::find`], but returns 0 if no series matches.
    pub fn sum(page: &str, selector: &str) -> f64 {
        Series::find(page, selector).unwrap_or_default()
    }

    /// Returns the value of a label, or an empty string if it is missing. Escaped quotes in values
    /// are not supported.
    pub fn label(&self, name: &str) -> &'a str {
        let labels = self.labels.split('"').collect::<Vec<_>>();
        let found = labels.chunks_exact(2).find(|pair| {
            pair[0].trim_start_matches(',').strip_suffix('=').is_some_and(|label| label == name)
        });
        found.map_or("", |pair| pair[1])
    }
}

/// Scrapes `node` and sums the series that match `selector` (see [`Series::find`]). Returns 0 if
/// none does.
pub async fn metric(node: &Node, selector: &str) -> anyhow::Result<f64> {
    Ok(Series::sum(&node.metrics().await?, selector))
}

/// Waits until [`metric`] is above zero.
pub async fn counted(node: &Node, selector: &str, max_wait: Duration) -> anyhow::Result<()> {
    wait_until(&format!("{selector} is above zero"), max_wait, async || {
        ensure!(metric(node, selector).await? > 0.0, "the metric is still zero");
        Ok(())
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "\
# TYPE calls counter
calls{path=\"peer\",reason=\"\",fault=\"a b\"} 3
calls{path=\"local\"} 4
up 1
";

    #[test]
    fn parses_names_labels_and_values() {
        let series: Vec<_> = Series::of_page(PAGE).collect();
        assert_eq!(series.len(), 3);
        let of = |label| series[0].label(label);
        assert_eq!((of("path"), of("reason"), of("fault"), of("other")), ("peer", "", "a b", ""));
    }

    #[test]
    fn selector_matches_bare_name_or_full_label_set() {
        assert_eq!((Series::sum(PAGE, "calls"), Series::sum(PAGE, "up")), (7.0, 1.0));
        assert_eq!(Series::find(PAGE, "calls{path=\"local\"}"), Some(4.0));
        assert_eq!((Series::find(PAGE, "calls{path=\"peer\"}"), Series::find(PAGE, "call")), (None, None));
        assert_eq!(Series::sum(PAGE, "down"), 0.0);
    }
}
