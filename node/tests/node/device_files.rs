//! Tests `rollcall devices import` and `export`.

use serde_json::json;
use tempfile::NamedTempFile;

use super::{
    commands::{code, err, out},
    contexts::ask_as,
    device_batches::{devices, ids, json_of},
    support::{device::attach, node::TestNode, secured::SecuredNode},
};

/// Writes `contents` to a file, and returns it with the arguments that import it.
fn file(contents: impl AsRef<[u8]>) -> (NamedTempFile, String) {
    let file = NamedTempFile::new().expect("failed to create a temporary file");
    std::fs::write(&file, contents).expect("failed to write the file");
    let line = format!("import {}", file.path().display());
    (file, line)
}

#[tokio::test(flavor = "multi_thread")]
async fn export_has_no_formulas_and_imports_without_changes() {
    let node = TestNode::ready(&[]).await;
    let labels = [("note", "@SUM(A1);=1+1"), ("-key", " Größe, \"5\"")];
    let _held = attach(node.devices().await, "=1+1", &["+a", "b,c"], &labels).await;
    json_of(&node, "create 007 --group sign --label note='x --disabled").await;
    let csv = out(&devices(&node, "export").await);
    assert!(
        csv.starts_with("\u{feff}device_id,groups,enabled,label:-key,label:note,registered,health"),
        "{csv}"
    );
    for cell in csv.split([',', ';', '\n']) {
        assert!(!cell.trim_start_matches('"').starts_with(['=', '+', '-', '@']), "{cell} in {csv}");
    }

    let original = json_of(&node, "export").await;
    for (namespace, contents) in [("csv", csv), ("json", original.to_string())] {
        let (_file, import) = file(contents);
        assert_eq!(json_of(&node, &import).await["unchanged"], 2, "{namespace}");
        assert_eq!(ids(&node, &format!("{import} -n {namespace}")).await, "007 =1+1");
        let copy = json_of(&node, &format!("export -n {namespace}")).await;
        for (index, field) in (0..2).flat_map(|index| ["groups", "labels", "enabled"].map(|it| (index, it))) {
            assert_eq!(copy["devices"][index][field], original["devices"][index][field], "{namespace}");
        }
    }
    let (_file, import) = file(json_of(&node, "list").await.to_string());
    assert_eq!(json_of(&node, &import).await["unchanged"], 2);
    assert_eq!(json_of(&node, "export --assigned --connected").await["devices"][0]["labels"], json!({}));
}

#[tokio::test(flavor = "multi_thread")]
async fn import_changes_only_what_the_file_has_columns_for() {
    let node = TestNode::ready(&[]).await;
    let _first = attach(node.devices().await, "phone-1", &["sign"], &[("site", "hz1")]).await;
    let _second = attach(node.devices().await, "phone-2", &["sign"], &[]).await;
    json_of(&node, "create pad --group print -l site=hz1,floor=2 --disabled").await;
    let (_file, import) =
        file("id;groups;label:site\r\nphone-1;sign;hz2\r\nphone-2;sign;\r\npad;;\r\nnew;a,b;hz3\r\n");
    assert_eq!(ids(&node, &format!("{import} --dry-run")).await, "phone-1 phone-2 pad new");
    assert_eq!(
        out(&devices(&node, &import).await),
        "phone-1: updated (site=hz2)\nphone-2: registered\npad: updated (the device's own groups, site-)\n\
         new: created (in a and b, site=hz3)\n"
    );
    assert_eq!(
        json_of(&node, "get phone-1").await["assigned"],
        json!({"groups": [], "labels": {"site": "hz2"}})
    );
    let pad = json_of(&node, "get pad").await;
    assert_eq!(
        (&pad["assigned"], &pad["enabled"]),
        (&json!({"groups": [], "labels": {"floor": "2"}}), &false.into())
    );
    assert_eq!(json_of(&node, &import).await["unchanged"], 4);
    let (_file, import) = file("ID,label:SITE\nphone-1,hz2");
    assert!(err(&devices(&node, &import).await).contains("differs only by case"));
}

#[tokio::test(flavor = "multi_thread")]
async fn import_reports_every_invalid_row_and_changes_nothing() {
    let node = TestNode::ready(&[]).await;
    json_of(&node, "create 007").await;
    let rows = [
        ("good,,", "already in row 2"),
        (",sign,", "`device_id` is empty"),
        ("a,sign*,", "is a pattern"),
        ("b\x1b[2J,,", "control character"),
        ("3.56938E+14,,", "has rounded"),
        ("7,,", "the existing device `007`"),
        ("Total,,", "row of totals"),
        ("c,,shop", "for the namespace `shop`"),
    ];
    let (_file, import) =
        file(format!("id,groups,namespace\ngood,,\n{}", rows.map(|(row, _)| row).join("\n")));
    let output = devices(&node, &import).await;
    let printed = err(&output);
    assert_eq!((code(&output), printed.lines().count()), (2, 1 + rows.len()), "{printed}");
    for ((number, line), (_, expected)) in (3..).zip(printed.lines().skip(1)).zip(rows) {
        assert!(line.starts_with(&format!("  row {number}: ")) && line.contains(expected), "{line}");
    }
    assert_eq!(ids(&node, "list").await, "007");
}

#[tokio::test(flavor = "multi_thread")]
async fn import_checks_permissions_first_and_continues_after_a_refused_row() {
    let secured = SecuredNode::ready().await;
    let (_file, import) = file("id,groups\na,sign\nb,print");
    let printed = err(&ask_as(&secured, "shop", &format!("devices {import}")).await);
    assert!(printed.contains("row 3: token:shop may not administer the group `print`"), "{printed}");

    // This caller cannot see that `b` exists, so only the node can refuse the row.
    assert_eq!(code(&ask_as(&secured, "admin", "devices create b --group print").await), 0);
    let (_file, import) = file("id,groups\nb,sign\na,sign");
    let output = ask_as(&secured, "shop", &format!("devices {import}")).await;
    let printed = out(&output);
    assert!(
        printed.starts_with("b: FAILED in row 2: ") && printed.ends_with("a: created (in sign)\n"),
        "{printed}"
    );
    assert!(
        code(&output) == 1 && err(&output).contains("1 changed, 0 unchanged, 1 failed"),
        "{}",
        err(&output)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn group_administrator_imports_without_naming_the_current_groups() {
    let secured = SecuredNode::ready().await;
    for line in ["devices create a --group sign", "devices create b --group hall-1"] {
        assert_eq!(code(&ask_as(&secured, "admin", line).await), 0);
    }
    for (caller, contents, expected) in [
        ("shop", "id,label:site\na,1", "a: updated (site=1)"),
        ("halls", "id,label:site\nb,1", "b: updated (site=1)"),
        ("halls", "id,groups\nb,hall-2\nc,hall-2", "b: updated (in hall-2)\nc: created"),
        ("shop", "id,label:site\nb,2", "row 2: `b` was not found"),
    ] {
        let (_file, import) = file(contents);
        let output = ask_as(&secured, caller, &format!("devices {import}")).await;
        assert!((out(&output) + &err(&output)).contains(expected), "{contents}: {output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn import_refuses_a_file_that_it_would_misread() {
    let node = TestNode::ready(&[]).await;
    for (contents, flags, expected) in [
        ("id,groups\na,\"sign\nb,print\n", "--dry-run", "row 2: a quote is not closed"),
        ("ID,LABEL:SITE\na,1", "--dry-run", "case-sensitive"),
        ("id,groups\na,sign", "--ignore-column grups", "`grups`, which is not in the file"),
        (r#"[{"device_id": "a"}]"#, "--ignore-column grups", "`grups`, which is not in the file"),
    ] {
        let (_file, import) = file(contents);
        let output = devices(&node, &format!("{import} {flags}")).await;
        assert!(code(&output) == 2 && err(&output).contains(expected), "{contents}: {output:?}");
    }
}
