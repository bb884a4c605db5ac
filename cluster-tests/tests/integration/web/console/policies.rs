//! The policy editor, and its agreement with the CLI on the file format.

use anyhow::{Context, anyhow, ensure};
use rollcall_cluster_tests::{ClusterPlan, DeviceBuilder};
use rollcall_server::policy_file;
use serde_json::{Value, json};

use super::{Fixture, tab::Tab};

const MANUAL: &str = include_str!("../../../../../docs/operating/policies.md");

/// Files beyond the manual's examples, valid and invalid.
const FILES: &[&str] = &[
    "[[policies]]\r\ngroup = '*'\r\ndefault_timeout = '1m 500ms'\r\nmax_timeout = '1.5hours'\r\n",
    r#"{"policies": [{"group": "a\"\u202e", "max_timeout": "2days3us"}]}"#,
    "[[policies]]\nquotas = { sample_bytes = '1.5 MB', webhooks = 0, policies = '18446744073709551615' }",
    "[[policies]]\nwebhook = {}\nrules = [{ name = 'b', breaker = { open = false, window = '90s' } }]",
    "[[policies]]\ngroups = 'sign'",
    "[[policies]]\ndefault_timeout = 60",
    "[[policies]]\ndefault_timeout = '60'",
    "[[policies]]\ndefault_timeout = '5 fortnights'",
    "[[policies]]\nrules = 5",
    "[[policies]]\nrules = [{ deny = {}, sample = {} }]",
    "[[policies]]\nrules = [{ limit.per_second = -1 }]",
    "[[policies]]\nrules = [{ steer.labels.version = 2 }]",
    "[[policies]]\nrules = [{ allow = {}, when.callers = [] }]",
    "[[policies]]\nrules = [{ sample = {}, when.metadata = {} }]",
    "[[policies]]\ngroup = ''",
    "[[policies]]\nnamespace = ''",
    "[[policies]]\nquotas.webhooks = '1KiB'",
];

/// Evaluates to the fields of `GroupPolicy`, at any depth, that the editor's schema lacks.
const MISSING_FIELDS: &str = "(async () => {
    const { POLICY } = await import('./policy/schema.js');
    const { schemas } = (await (await fetch('../openapi.json')).json()).components;
    const missing = (message, fields) => Object.entries(message.properties ?? {}).flatMap(([name, field]) => {
        const inner = schemas[/schemas\\/(\\w+)/.exec(JSON.stringify(field))?.[1]];
        return !fields[name] ? [name] : inner ? missing(inner, [fields[name]].flat()[0]) : [];
    });
    return missing(schemas.GroupPolicy, POLICY);
})()";

#[tokio::test(flavor = "multi_thread")]
async fn editor_reads_and_writes_the_files_of_the_cli() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    let examples: Vec<&str> =
        MANUAL.split("<<'END'\n").skip(1).filter_map(|rest| Some(rest.split_once("\nEND\n")?.0)).collect();
    ensure!(examples.len() >= 2, "the manual should have example files");

    for file in examples.iter().chain(FILES) {
        let expected = policy_file::read(file);
        let read = run(tab, "read", "readPolicies", json!(file)).await?;
        // The console returns the API's form, in which the empty name stands for all groups.
        let as_file =
            |policies| json!({"policies": policies}).to_string().replace(r#""group":"""#, r#""group":"*""#);
        let read = read.and_then(|policies: Value| policy_file::read(&as_file(policies)));
        ensure!(read == expected, "{file}\nconsole: {read:?}\nCLI: {expected:?}");
        for policy in expected.unwrap_or_default() {
            let stored = policy_file::to_json(&policy).map_err(|error| anyhow!(error))?;
            let written = run(tab, "write", "writePolicy", stored).await?.map_err(|error| anyhow!(error))?;
            let written = written.as_str().context("a policy should be written as a string")?;
            ensure!(policy_file::read(written) == Ok(vec![policy]), "{file}\nwas written as\n{written}");
        }
    }
    let missing = tab.page.eval(MISSING_FIELDS).await?;
    ensure!(missing == json!([]), "node/console/policy/schema.js lacks {missing}");
    fixture.finish().await
}

/// Calls a function of a module in `policy`, and returns its result or its error message.
async fn run(
    tab: &Tab,
    module: &str,
    function: &str,
    argument: Value,
) -> anyhow::Result<Result<Value, String>> {
    let script = format!(
        "import('./policy/{module}.js').then((module) => ({{ value: module.{function}({argument}) }}))
            .catch((error) => ({{ error: error.message }}))"
    );
    let mut result = tab.page.eval(&script).await?;
    Ok(match result["error"].as_str() {
        Some(error) => Err(error.to_owned()),
        None => Ok(result["value"].take()),
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_is_previewed_and_does_not_overwrite_a_concurrent_change() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    let kiosk = DeviceBuilder::new("kiosk-1", "kiosks").attach(&fixture.cluster.device_urls()).await?;
    let set_max_timeout = async |timeout: &str| {
        let request = json!({"policy": {"group": "kiosks", "max_timeout": timeout}});
        tab.api("RegistryService/SetGroupPolicy", request).await
    };

    // The preview of a new policy is outdated by one that someone else creates.
    tab.go("#/groups/kiosks").await?;
    tab.click("Policy").await?;
    tab.fill("policy", "[[policies]]\ngroup = 'kiosks'\ndefault_timeout = '7s'").await?;
    tab.click("Preview").await?;
    tab.wait_for_text("Creates the policy of kiosks").await?;
    set_max_timeout("90s").await?;
    tab.click("Apply").await?;
    tab.wait_for_text("was changed by another request").await?;
    tab.click("Discard").await?;
    tab.wait_for("document.querySelector('textarea').value.includes('max_timeout')").await?;

    let shown = tab.text_of("textarea").await?;
    ensure!(shown == "[[policies]]\ngroup = \"kiosks\"\nmax_timeout = \"1m 30s\"\n", "{shown}");
    tab.fill("policy", &shown.replace("max_timeout", "timeout")).await?;
    tab.click("Preview").await?;
    tab.wait_for_text("policies[0].timeout is unknown").await?;
    let edited = shown.replace("1m 30s", "200ms");
    tab.fill("policy", &edited).await?;
    tab.click("Preview").await?;
    tab.wait_for_text(r#"- max_timeout = "1m 30s" + max_timeout = "200ms""#).await?;
    let stored = tab.api("RegistryService/GetGroupPolicy", json!({"group": "kiosks"})).await?;
    ensure!(stored["policy"]["max_timeout"] == "90s", "a preview should change nothing: {stored}");

    // Polling notices the other change, and leaves the typed text and the focus alone.
    set_max_timeout("5s").await?;
    tab.wait_for_text("Someone changed this policy").await?;
    ensure!(tab.text_of("textarea:focus").await? == edited, "the typed text should be unchanged");
    tab.click("Apply").await?;
    tab.wait_for_text("Nothing was changed").await?;
    tab.click("Preview").await?;
    tab.wait_for_text(r#"- max_timeout = "5s" + max_timeout = "200ms""#).await?;
    tab.click("Apply").await?;
    tab.wait_for_text("Saved the policy of kiosks").await?;
    tab.fill("policy", &edited.replace("kiosks", "doors")).await?;
    tab.click("Preview").await?;
    tab.click("Apply").await?;
    tab.wait_for_text("Saved the policy of doors").await?;

    tab.click("Call").await?;
    tab.fill("action", "sleep").await?;
    tab.fill("payload", "5000").await?;
    tab.click("Call").await?;
    tab.wait_for_text("DEADLINE").await?;

    kiosk.shutdown().await;
    fixture.finish().await
}

/// Previews a policy that sets the default timeout of `kiosks`.
async fn preview_timeout(tab: &Tab, timeout: &str) -> anyhow::Result<()> {
    tab.fill("policy", &format!("[[policies]]\ngroup = 'kiosks'\ndefault_timeout = '{timeout}'")).await?;
    tab.click("Preview").await?;
    tab.wait_for_text("not applied yet").await
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_whose_response_is_lost_is_never_reported_as_unchanged() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    tab.go("#/groups/kiosks/policy").await?;

    preview_timeout(tab, "6s").await?;
    tab.lose_response("ApplyGroupPolicies").await?;
    tab.click("Apply").await?;
    tab.wait_for_text("Default timeout 6s").await?;
    tab.wait_for("!document.querySelector('.form .callout')").await?;

    // While the outcome cannot be checked, a failed preview does not end the doubt.
    preview_timeout(tab, "7s").await?;
    tab.disconnect_during("ApplyGroupPolicies").await?;
    tab.click("Apply").await?;
    tab.wait_for_text("The policy may have been saved").await?;
    tab.click("Preview").await?;
    tab.wait_for_text("The policy may have been saved").await?;
    tab.restore_network().await?;
    tab.click("Preview").await?;
    tab.wait_for_text("The text is equivalent to the stored policy").await?;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn user_limited_to_a_group_sees_what_it_inherits() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::start(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    tab.switch_to("tenant").await?;
    let locker = json!({"namespace": "acme", "device_id": "locker-1", "groups": ["lockers"]});
    tab.api("RegistryService/CreateDevice", locker).await?;
    let policy = json!({"namespace": "acme", "max_timeout": "9s", "rules": [{"name": "frozen", "deny": {}}]});
    tab.api("RegistryService/SetGroupPolicy", json!({"policy": policy})).await?;
    tab.go("#/groups/lockers/policy?namespace=acme").await?;
    tab.wait_for_text("frozen inherited deny").await?;
    tab.wait_for_text("Maximum timeout 9s inherited").await?;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_policy_has_its_own_draft() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    for group in ["kiosks", "doors"] {
        tab.api("RegistryService/CreateDevice", json!({"device_id": group, "groups": [group]})).await?;
        tab.go(&format!("#/groups/{group}/policy")).await?;
        tab.fill("policy", &format!("# draft for {group}")).await?;
    }
    tab.click("Discard").await?;
    tab.go("#/groups/kiosks/policy").await?;
    let text = tab.text_of("textarea").await?;
    ensure!(text == "# draft for kiosks", "{text}");
    fixture.finish().await
}
