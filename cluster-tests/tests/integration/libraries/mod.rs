//! The packages for other languages, against real nodes: each is a device, and calls devices.

mod javascript;
mod python;

use rollcall_cluster_tests::{cluster::secured_cluster::OPERATOR_ROLE, tokens::sha256};

/// Rules for the examples of the packages' READMEs: the board may attach, and the shop may call it. `NAME` has the token
/// `the-token-of-NAME`.
fn rules() -> String {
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
        name = "shops"
        members = ["token:shop"]
        allow = [{{ may = ["invoke"], groups = ["boards"], actions = ["*"] }}]
        "#,
        token("board-1"),
        token("shop"),
    )
}
