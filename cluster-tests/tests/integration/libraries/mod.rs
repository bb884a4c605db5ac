//! Tests the Java library and the JavaScript, Python and Go packages against real nodes.

mod callers;
pub(crate) mod java;
pub(crate) mod javascript;
mod link_matrix;
pub(crate) mod python;

use rollcall_cluster_tests::{cluster::secured_cluster::OPERATOR_ROLE, tokens::sha256};

/// Returns the access rules for the examples in `docs/calling` and `docs/devices`: the device
/// `board-1` may attach, and the caller `shop` may call it. The token of `NAME` is
/// `the-token-of-NAME`. Boards may call the action `who`.
pub(crate) fn rules() -> String {
    let token = |name: &str| {
        format!("[[tokens]]\nname = \"{name}\"\nsha256 = \"{}\"\n", sha256(&format!("the-token-of-{name}")))
    };
    format!(
        r#"
        {}
        {}
        {OPERATOR_ROLE}

        [[roles]]
        name = "boards"
        members = ["token:board-1"]
        allow = [{{ may = ["attach"], groups = ["boards"], devices = ["{{name}}"] }}]

        [[roles]]
        name = "calling boards"
        members = ["token:board-1", "device:*"]
        allow = [{{ may = ["call"], groups = ["boards"], actions = ["who"] }}]

        [[roles]]
        name = "shops"
        members = ["token:shop"]
        allow = [{{ may = ["invoke"], groups = ["boards"], actions = ["*"] }}]
        "#,
        token("board-1"),
        token("shop"),
    )
}
