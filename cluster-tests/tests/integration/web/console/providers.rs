//! Signing in through a real identity provider.

use std::fs;

use rollcall_cluster_tests::{ClusterPlan, HEAL_TIMEOUT, IdentityProvider, wait_until};
use serde_json::json;

use super::{Fixture, Tab, rules};

const SESSION: &str = "JSON.parse(sessionStorage['rollcall-session'] ?? 'null')";
/// Sends three concurrent requests with the console's client, and evaluates to their distinct results.
const REQUESTS: &str = "import('./core/api.js')
    .then(({ rpc }) => Promise.all([1, 2, 3].map(() => rpc('WhoAmI').then((me) => me.name, (error) => error.message))))
    .then((results) => [...new Set(results)].join())";
const OPERATOR: &str = "jwt:corp/operator";

/// Returns a console that shows the sign-in page, and its provider.
async fn start() -> anyhow::Result<Option<(Fixture, IdentityProvider)>> {
    let Some(provider) = IdentityProvider::start().await? else { return Ok(None) };
    let Some(fixture) = Fixture::start(ClusterPlan::of(1)).await? else {
        return provider.finish().map(|()| None);
    };
    provider.set(json!({"redirect_uri": console_url(&fixture)})).await?;
    fs::write(&fixture.access_file, rules("", &provider.rules()))?;
    provider.discovered_by(&fixture.cluster.nodes[0]).await?;
    reload(&fixture.tab).await?;
    Ok(Some((fixture, provider)))
}

fn console_url(fixture: &Fixture) -> String {
    format!("{}/console/", fixture.cluster.nodes[0].api_url())
}

async fn reload(tab: &Tab) -> anyhow::Result<()> {
    tab.page.eval("window.isStale = true").await?;
    tab.page.reload().await?;
    tab.wait_for("!window.isStale && Boolean(document.querySelector('main'))").await
}

async fn sign_in(tab: &Tab) -> anyhow::Result<()> {
    tab.press_button("Sign in with corp").await?;
    tab.press_button("Approve").await?;
    tab.wait_for(&format!("Boolean({SESSION}?.refreshToken)")).await?;
    tab.wait_for_text("operator@example.com").await
}

/// Overwrites `fields` of the stored session.
async fn change_session(tab: &Tab, fields: &str) -> anyhow::Result<()> {
    tab.page
        .eval(&format!("sessionStorage['rollcall-session'] = JSON.stringify({{ ...{SESSION}, {fields} }})"))
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn sign_in_returns_to_the_opened_page_and_sign_out_revokes() -> anyhow::Result<()> {
    let Some((fixture, provider)) = start().await? else { return Ok(()) };
    let tab = &fixture.tab;
    let console = console_url(&fixture);
    tab.press_button("Sign in with corp").await?;
    tab.wait_for_text("Approve").await?;
    tab.page.eval(&format!("location.assign('{console}?code=other&state=other')")).await?;
    tab.wait_for_text("was not started in this tab").await?;

    tab.go("#/devices?q=kiosk").await?;
    tab.press_button("Sign in with corp").await?;
    tab.press_button("Deny").await?;
    tab.wait_for_text("refused the request: access_denied").await?;
    sign_in(tab).await?;
    assert_eq!(tab.page.eval("location.href").await?, format!("{console}#/devices?q=kiosk"));

    // A duplicated tab starts with a copy of the storage, and must not use the refresh token.
    let copy = Tab { page: fixture.browser.open(&console).await? };
    copy.wait_for_text("Sign in with corp").await?;
    change_session(&copy, &format!("...{}, receivedAt: 0", tab.page.eval(SESSION).await?)).await?;
    reload(&copy).await?;
    assert_eq!(copy.page.eval(REQUESTS).await?, OPERATOR);
    assert_eq!(provider.count("refreshed").await?, 0);

    // A reloaded tab keeps it.
    tab.page.show().await?;
    reload(tab).await?;
    change_session(tab, "receivedAt: 0").await?;
    assert_eq!(tab.page.eval(REQUESTS).await?, OPERATOR);
    assert_eq!(provider.count("refreshed").await?, 1);

    tab.go("#/access").await?;
    tab.press_button("Sign out").await?;
    tab.wait_for_text("Sign in to the cluster").await?;
    assert!(tab.page.eval(SESSION).await?.is_null());
    provider.wait_for("revoked", 1).await?;
    provider.finish()?;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn renewal_survives_a_slow_provider_an_outage_and_a_new_key() -> anyhow::Result<()> {
    let Some((fixture, provider)) = start().await? else { return Ok(()) };
    let tab = &fixture.tab;
    sign_in(tab).await?;
    let first = format!("idToken: {}", tab.page.eval(SESSION).await?["idToken"]);
    tab.page.eval("window.isOriginal = true").await?;

    // Requests share one renewal, and do not wait for it while the token is valid.
    provider.set(json!({"mode": "slow"})).await?;
    change_session(tab, "receivedAt: Date.now() - 40 * 60_000").await?;
    assert_eq!(tab.page.eval(REQUESTS).await?, OPERATOR);
    provider.wait_for("disturbed", 1).await?;
    provider.set(json!({"mode": "up"})).await?;
    tab.wait_for(&format!("{SESSION}.receivedAt > Date.now() - 20 * 60_000")).await?;
    assert_eq!([provider.count("refreshed").await?, provider.count("refused").await?], [1, 0]);

    provider.set(json!({"mode": "down"})).await?;
    change_session(tab, "receivedAt: 0").await?;
    tab.wait_for_text("Cannot renew your sign-in: the identity provider corp is not responding").await?;
    provider.replace_key().await?;
    provider.set(json!({"mode": "up"})).await?;
    wait_until("the token is renewed", HEAL_TIMEOUT, async || {
        let results = tab.page.eval(REQUESTS).await?;
        anyhow::ensure!(results == OPERATOR, "{results}");
        Ok(())
    })
    .await?;

    // The node now rejects the first token, although it has not expired.
    let refreshed = provider.count("refreshed").await?;
    change_session(tab, &first).await?;
    assert_eq!(tab.page.eval(REQUESTS).await?, OPERATOR);
    assert_eq!(provider.count("refreshed").await?, refreshed + 1);

    provider.end_sessions().await?;
    change_session(tab, &first).await?;
    tab.page.eval(REQUESTS).await?;
    tab.wait_for_text("Your sign-in has ended").await?;
    assert_eq!(tab.page.eval("window.isOriginal").await?, true, "the page should not have reloaded");
    provider.finish()?;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn reload_replaces_a_refresh_token_that_an_interrupted_renewal_has_spent() -> anyhow::Result<()> {
    let Some((fixture, provider)) = start().await? else { return Ok(()) };
    let tab = &fixture.tab;
    sign_in(tab).await?;
    change_session(tab, "isRenewing: true, refreshToken: 'spent'").await?;
    tab.page.reload().await?;
    tab.wait_for(&format!("({SESSION}?.refreshToken ?? 'spent') !== 'spent'")).await?;
    provider.finish()?;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn backdated_token_is_renewed_in_time_until_the_provider_requires_interaction() -> anyhow::Result<()> {
    let Some((fixture, provider)) = start().await? else { return Ok(()) };
    let tab = &fixture.tab;
    provider.set(json!({"lifetime_s": 3_900, "clock_lag_s": 300})).await?;
    sign_in(tab).await?;
    let lifetime_ms = tab.page.eval(SESSION).await?["lifetimeMs"].as_f64();
    assert!(lifetime_ms.is_some_and(|ms| (3_000_000.0..=3_600_000.0).contains(&ms)), "{lifetime_ms:?}");

    provider.set(json!({"refresh_error": "interaction_required"})).await?;
    change_session(tab, "receivedAt: 0, idToken: 'expired'").await?;
    tab.page.eval(REQUESTS).await?;
    tab.wait_for_text("Your sign-in has ended").await?;
    provider.finish()?;
    fixture.finish().await
}
