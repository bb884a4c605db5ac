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
async fn import_checks_permissions_first() {
    let secured = SecuredNode::ready().await;
    let (_file, import) = file("id,groups\na,sign\nb,print");
    let printed = err(&ask_as(&secured, "shop", &format!("devices {import}")).await);
    assert!(printed.contains("row 3: token:shop may not administer the group `print`"), "{printed}");

    // This caller cannot see that `b` exists, so only the node can refuse the row.
    assert_eq!(code(&ask_as(&secured, "admin", "devices create b --group print").await), 0);
    let (_file, import) = file("id,groups\nb,sign\na,sign");
    for flags in [" --dry-run", ""] {
        let output = ask_as(&secured, "shop", &format!("devices {import}{flags}")).await;
        assert!(code(&output) == 2 && err(&output).contains("row 2: the id `b` belongs to"), "{output:?}");
        assert!(!err(&output).contains("print"), "the other group should stay hidden: {output:?}");
    }
    assert_eq!(code(&ask_as(&secured, "admin", "devices get a").await), 1);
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

#[tokio::test(flavor = "multi_thread")]
async fn old_export_applies_only_its_edited_cells() {
    let node = TestNode::ready(&[]).await;
    for id in ["pi-1000", "pi-101", "pi-99"] {
        json_of(&node, &format!("create {id} --group sign -l floor=2,site=oslo,version=1")).await;
    }
    assert_eq!(ids(&node, "list").await, "pi-99 pi-101 pi-1000");
    assert_eq!(ids(&node, "list --reverse --limit 2").await, "pi-1000 pi-101");
    let csv = out(&devices(&node, "export").await);
    for change in ["label --all version=2", "disable pi-101", "update pi-101 --group print", "delete pi-1000"]
    {
        json_of(&node, change).await;
    }
    let copy = csv.lines().nth(1).expect("the export should have rows").replace("pi-99,", "pi-7,");
    let (_file, import) = file(csv.replace("pi-101,sign,true,2,oslo", "pi-101,sign,WAAR,,rome") + &copy);
    let output = devices(&node, &import).await;
    assert_eq!(
        out(&output),
        "pi-101: updated (floor-, site=rome)\npi-7: created (in sign, floor=2, site=oslo, version=1)\n"
    );
    for note in ["rows 2, 3: the device has changed since", "row 4: the device has been removed"] {
        assert!(err(&output).contains(note), "{output:?}");
    }
    assert_eq!(ids(&node, &format!("{import} --ignore-column exported")).await, "pi-99 pi-101 pi-1000");
}

#[tokio::test(flavor = "multi_thread")]
async fn conflicting_edits_and_spreadsheet_errors_are_refused() {
    let node = TestNode::ready(&[]).await;
    json_of(&node, "create pi --group sign -l site=oslo").await;
    let csv = out(&devices(&node, "export").await);
    json_of(&node, "label pi site=bergen").await;
    json_of(&node, "update pi --group print").await;
    let edited = |row: &str| csv.replace("pi,sign,true,oslo", row);
    for (contents, problem) in [
        (edited("pi,sign,true,rome"), "`label:site` has changed from `oslo` to `bergen`"),
        (edited("pi,sign,true,"), "`label:site` has changed from `oslo` to `bergen`"),
        (edited("pi,doors,true,oslo"), "`groups` has changed from `sign` to `print`"),
        ("id,groups\nnew,#N/A".to_owned(), "`#N/A` is a spreadsheet's error"),
        ("id,label:floor\npi,#BEZUG!".to_owned(), "`#BEZUG!` is a spreadsheet's error"),
        ("id,groups\nErr:502,sign".to_owned(), "`Err:502` is a spreadsheet's error"),
    ] {
        let (_file, import) = file(contents);
        let output = devices(&node, &import).await;
        assert!(code(&output) == 2 && err(&output).contains(problem), "{problem}: {output:?}");
    }
    let (_file, import) = file(edited("pi,print,true,bergen"));
    assert_eq!(json_of(&node, &import).await["unchanged"], 1, "the same edit is no conflict");
    let (_file, import) = file("id,label:colour,label:room\npi,#ff0000,#12");
    assert_eq!(ids(&node, &import).await, "pi");
}

#[tokio::test(flavor = "multi_thread")]
async fn reformatted_cells_are_refused_or_skipped() {
    let node = TestNode::ready(&[]).await;
    json_of(&node, "create 007 --group sign -l beta=true,firmware=1.10,live=true,zip=01234").await;
    let csv = out(&devices(&node, "export").await);
    let saved = csv.replace("007,sign,true,true,1.10,true,01234", "7,Sign,TRUE,TRUE,1.1,FALSE,1234");
    let typed = "Owner,device_id,label:firmware,label:live,label:zip\nIT,007,1.1,FALSE,1234";
    for contents in [saved.as_str(), typed] {
        let (_file, import) = file(contents);
        let output = devices(&node, &import).await;
        let expected = "`label:firmware` from `1.10` to `1.1`, `label:zip` from `01234` to `1234`";
        assert!(code(&output) == 2 && err(&output).contains(expected), "{output:?}");
        assert_eq!(err(&output).contains("ignored columns: `Owner`"), contents == typed);
        let output = devices(&node, &format!("{import} --skip-reformatted --dry-run")).await;
        assert_eq!(out(&output), "007: would be updated (live=false)\n");
    }
}
