//! Checks that imports between modules follow the layer table in `lib.rs`.

use std::{fs, path::Path};

/// The layers from top to bottom. Modules not listed here are shared.
const LAYERS: [&[&str]; 6] =
    [&["router"], &["observer", "load_sampler"], &["calls"], &["links"], &["sessions"], &["placement"]];

/// Returns the index of the layer that contains `module`. Shared modules form the bottom layer.
fn layer(module: &str) -> usize {
    LAYERS.iter().position(|layer| layer.contains(&module)).unwrap_or(LAYERS.len())
}

/// Returns the top-level modules that the source `text` imports through `use crate::`.
fn imported(text: &str) -> Vec<String> {
    let mut modules = Vec::new();
    for tree in text.split("use crate::").skip(1).filter_map(|rest| rest.split(';').next()) {
        let (mut depth, mut path) = (0, String::new());
        for letter in tree.strip_prefix('{').unwrap_or(tree).chars() {
            match letter {
                '{' => depth += 1,
                '}' => depth -= 1,
                ',' if depth == 0 => modules.push(std::mem::take(&mut path)),
                _ if depth == 0 => path.push(letter),
                _ => {}
            }
        }
        modules.push(path);
    }
    let first = |path: &String| path.trim().split("::").next().unwrap_or_default().to_owned();
    modules.iter().map(first).filter(|module| !module.is_empty()).collect()
}

fn visit(dir: &Path, root: &Path, violations: &mut Vec<String>) {
    for entry in fs::read_dir(dir)
        .expect("failed to read the directory")
        .map(|entry| entry.expect("failed to read an entry").path())
    {
        if entry.is_dir() {
            visit(&entry, root, violations);
        } else if entry.extension().is_some_and(|extension| extension == "rs")
            && !entry.ends_with("layers.rs")
        {
            let file = entry.strip_prefix(root).expect("file should be under the root").display().to_string();
            let module = file.split(['/', '.']).next().unwrap_or_default();
            let text = fs::read_to_string(&entry).expect("failed to read the source file");
            let upwards = |used: &String| used != module && layer(used) <= layer(module);
            let shared = layer(module) == LAYERS.len();
            let against = |used: &String| if shared { layer(used) < LAYERS.len() } else { upwards(used) };
            violations.extend(
                imported(&text).iter().filter(|used| against(used)).map(|used| format!("{file}: {used}")),
            );
        }
    }
}

#[test]
fn no_module_imports_one_above_it() {
    let (root, mut violations) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), Vec::new());
    visit(&root, &root, &mut violations);
    assert!(violations.is_empty(), "imports that violate the layer table in lib.rs: {violations:#?}");
    let nested =
        "use crate::{\n    limits,\n    sessions::{a, b::{c, d}},\n    calls::e,\n};\nuse crate::links::f;";
    assert_eq!(imported(nested), ["limits", "sessions", "calls", "links"]);
}
