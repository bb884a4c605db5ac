//! The console's static files, embedded in the binary. They have no build step.

/// File names and contents.
pub(super) const FILES: &[(&str, &str)] = &[
    ("index.html", include_str!("../../../../console/index.html")),
    ("console.css", include_str!("../../../../console/console.css")),
    ("icon.svg", include_str!("../../../../console/icon.svg")),
    ("access.js", include_str!("../../../../console/access.js")),
    ("answer.js", include_str!("../../../../console/answer.js")),
    ("api.js", include_str!("../../../../console/api.js")),
    ("call.js", include_str!("../../../../console/call.js")),
    ("chart.js", include_str!("../../../../console/chart.js")),
    ("cluster.js", include_str!("../../../../console/cluster.js")),
    ("device.js", include_str!("../../../../console/device.js")),
    ("devices.js", include_str!("../../../../console/devices.js")),
    ("dom.js", include_str!("../../../../console/dom.js")),
    ("groups.js", include_str!("../../../../console/groups.js")),
    ("live.js", include_str!("../../../../console/live.js")),
    ("main.js", include_str!("../../../../console/main.js")),
    ("me.js", include_str!("../../../../console/me.js")),
    ("roll.js", include_str!("../../../../console/roll.js")),
    ("routes.js", include_str!("../../../../console/routes.js")),
    ("snippets.js", include_str!("../../../../console/snippets.js")),
    ("ui.js", include_str!("../../../../console/ui.js")),
    ("words.js", include_str!("../../../../console/words.js")),
];
