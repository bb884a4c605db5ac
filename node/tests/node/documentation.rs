//! Checks that the documentation and the chart's schema match the code.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    fmt::Write,
    fs,
    path::Path,
};

use rollcall_router::{Outcome, Reason};
use rollcall_server::{api::error::status, config::table};
use rollcall_transport::metric_catalog::{Kind, Metric};

use super::support::node::TestNode;

const CALLING: &str = include_str!("../../../docs/reference/errors.md");
const CATALOGS: [(&str, &[Metric]); 4] = [
    ("Calls, sessions and links", rollcall_router::metrics::CATALOG),
    ("Server", rollcall_server::telemetry::metric_names::CATALOG),
    ("Raft and storage", rollcall_registry::metrics::CATALOG),
    ("Connections", rollcall_transport::metrics::CATALOG),
];

/// Returns the text of `document` between the begin and end markers called `name`.
fn part<'a>(document: &'a str, name: &str) -> &'a str {
    let (begin, end) = (format!("<!-- {name}: begin -->\n"), format!("<!-- {name}: end -->"));
    let after = document.split_once(&begin).expect("begin marker is missing").1;
    after.split_once(&end).expect("end marker is missing").0
}

/// Asserts that the text between `begin` and `end` in the file at `path` equals `expected`. With
/// `UPDATE_GOLDEN=1`, rewrites that text instead.
pub(super) fn assert_generated(path: &str, begin: &str, end: &str, expected: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path);
    let text = fs::read_to_string(&path).expect("failed to read the document");
    let (before, rest) = text.split_once(begin).expect("begin marker is missing");
    let (written, after) = rest.split_once(end).expect("end marker is missing");
    if written == expected {
        return;
    }
    assert!(
        env::var_os("UPDATE_GOLDEN").is_some(),
        "{} is not up to date: UPDATE_GOLDEN=1 cargo test -p rollcall-node --test node documentation",
        path.display()
    );
    fs::write(&path, [before, begin, expected, end, after].concat()).expect("failed to write the document");
}

#[test]
fn settings_table_matches_the_code() {
    let table = |audience| {
        let mut table = String::from("| setting | default | description |\n|---|---|---|\n");
        for setting in table::ALL.iter().filter(|setting| setting.audience == audience) {
            let default = match setting.default {
                table::DefaultValue::Text("")
                | table::DefaultValue::Hostname
                | table::DefaultValue::Variable(_)
                | table::DefaultValue::Advertised(_) => setting.default_shown(),
                _ => format!("`{}`", setting.default_shown()),
            };
            writeln!(table, "| `{}` | {default} | {} |", setting.key, setting.help)
                .expect("writing to a String cannot fail");
        }
        table
    };
    let (usual, advanced) = (table(table::Audience::Usual), table(table::Audience::Advanced));
    let expected =
        format!("{usual}\n### Advanced settings\n\nMost clusters can keep these defaults.\n\n{advanced}");
    assert_generated(
        "docs/reference/settings.md",
        "<!-- settings: begin -->\n",
        "<!-- settings: end -->",
        &expected,
    );
}

/// Checks that the Helm chart's `config` value accepts every node setting, except for those that the
/// chart sets itself.
#[test]
fn chart_schema_matches_node_settings() {
    let template = include_str!("../../../helm/rollcall/templates/_config.tpl");
    let set_by_chart: BTreeSet<String> = template
        .lines()
        .filter_map(|line| {
            let key = line.split_once(" = ").map(|(key, _)| key.to_owned());
            let variable = |prefix| line.strip_prefix(prefix).map(str::to_lowercase);
            key.or_else(|| variable("- name: ROLLCALL_")).or_else(|| variable("- name: POD_"))
        })
        .collect();
    let settings = table::ALL.iter().filter(|setting| !set_by_chart.contains(setting.key));
    let names = settings.map(|setting| setting.key);
    let lines: Vec<_> =
        names.map(|name| format!("        \"{name}\": {{\"$ref\": \"#/definitions/setting\"}}")).collect();
    assert_generated(
        "helm/rollcall/values.schema.json",
        "the node's settings that the chart does not set itself\",\n      \"additionalProperties\": false,\n      \"properties\": {\n",
        "\n      }\n",
        &lines.join(",\n"),
    );
}

#[test]
fn reasons_table_matches_the_code() {
    let mut expected = String::from("| reason | code when not executed | code otherwise |\n|---|---|---|\n");
    for reason in Reason::ALL {
        let [not_executed, otherwise] = [Outcome::NotExecuted, Outcome::Unknown].map(|outcome| {
            let code = status::code(reason, outcome);
            format!("{code:?}")
        });
        writeln!(expected, "| `{reason}` | {not_executed} | {otherwise} |")
            .expect("writing to a String cannot fail");
    }
    let mut written = String::new();
    for row in part(CALLING, "reasons").lines() {
        let (codes, because) =
            row.trim_end_matches('|').rsplit_once('|').expect("line should be a table row");
        assert!(!because.trim().is_empty(), "{row} does not explain the reason");
        writeln!(written, "{codes}|").expect("writing to a String cannot fail");
    }
    assert!(
        written == expected,
        "docs/reference/errors.md should contain this table between its markers, with an \
             explanation in a fourth column:\n{expected}"
    );
}

/// Returns the declared metrics by name.
fn declared() -> BTreeMap<&'static str, &'static Metric> {
    let mut metrics = BTreeMap::new();
    for metric in CATALOGS.iter().flat_map(|(_, catalog)| *catalog) {
        assert!(metrics.insert(metric.name, metric).is_none(), "{} is declared twice", metric.name);
    }
    metrics
}

fn kind_name(metric: &Metric) -> String {
    format!("{:?}", metric.kind).to_lowercase()
}

#[test]
fn metrics_table_matches_the_declarations() {
    let mut expected = String::new();
    for (title, catalog) in CATALOGS {
        writeln!(expected, "\n### {title}\n\n| metric | kind | labels | description |\n|---|---|---|---|")
            .expect("writing to a String cannot fail");
        for metric in catalog {
            let labels = metric.labels.iter().map(|label| match label.values {
                [] => format!("`{}`", label.name),
                values => format!("`{}` ({})", label.name, values.join(", ")),
            });
            let labels = labels.collect::<Vec<_>>().join(", ");
            writeln!(expected, "| `{}` | {} | {labels} | {} |", metric.name, kind_name(metric), metric.help)
                .expect("writing to a String cannot fail");
        }
    }
    assert_generated(
        "docs/reference/metrics.md",
        "<!-- metrics: begin -->\n",
        "<!-- metrics: end -->",
        &expected,
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn new_node_exports_every_counter_and_histogram() {
    let node = TestNode::ready(&[]).await;
    node.wait_for_page("/metrics", "200 OK", "#").await;
    let (_, page) = node.page("/metrics").await;
    for (name, metric) in declared() {
        // Counters with a `peer` label have no series on a node without peers.
        if metric.kind != Kind::Gauge && metric.labels.iter().all(|label| label.name != "peer") {
            assert!(page.contains(&format!("# TYPE {name} ")), "{name} is missing");
        }
    }
    node.stop();
    node.ended().await.expect("node should shut down cleanly");
}

#[tokio::test(flavor = "multi_thread")]
async fn exported_metrics_match_the_catalog() {
    let node = TestNode::ready(&[]).await;
    node.wait_for_page("/metrics", "200 OK", "#").await;
    let (_, page) = node.page("/metrics").await;
    let catalogue = declared();
    let mut shown = 0;
    for line in page.lines().filter(|line| !line.is_empty()) {
        if let Some(help) = line.strip_prefix("# HELP ") {
            let (name, help) = help.split_once(' ').expect("HELP line should have a description");
            let known = catalogue.get(name).unwrap_or_else(|| panic!("{name} is not declared"));
            assert_eq!(known.help, help, "{name}");
        } else if let Some(kind) = line.strip_prefix("# TYPE ") {
            let (name, kind) = kind.split_once(' ').expect("TYPE line should have a metric type");
            assert_eq!(kind_name(catalogue[name]), kind, "{name}");
            shown += 1;
        } else if let Some((name, labels)) = line.split_once('{') {
            let family =
                ["_bucket", "_sum", "_count"].iter().fold(name, |name, end| name.trim_end_matches(end));
            let known = catalogue.get(family).or_else(|| catalogue.get(name)).expect(name);
            let (labels, _) = labels.rsplit_once('}').expect("label set should have a closing brace");
            for (label, _) in labels.split("\",").filter_map(|label| label.split_once("=\"")) {
                assert!(
                    label == "le" || known.labels.iter().any(|known| known.name == label),
                    "{name} has the undeclared label {label}"
                );
            }
        }
    }
    assert!(shown > 30, "{page}");
    node.stop();
    node.ended().await.expect("node should shut down cleanly");
}
