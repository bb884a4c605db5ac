//! Checks pages with axe-core, and the console's first load.

use std::fs;

use anyhow::ensure;
use rollcall_cluster_tests::{ClusterPlan, not_run, npm_packages};
use serde_json::json;

use super::{Fixture, rules, tab::Tab};

/// Evaluates to the violations of WCAG 2.1 at level AA. Only the contrast depends on the theme.
const VIOLATIONS: &str = "(async () => {
    const found = [];
    const checks = { dark: ['color-contrast'], light: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa'] };
    for (const [theme, runOnly] of Object.entries(checks)) {
        document.documentElement.dataset.theme = theme;
        document.getAnimations().forEach((animation) => animation.cancel());
        const { violations } = await axe.run({ runOnly, preload: false, resultTypes: ['violations'] });
        found.push(...violations.flatMap(({ nodes }) => nodes.map((node) => `${theme}: ${node.html} ${node.failureSummary}`)));
    }
    return found;
})()";

impl Tab {
    pub(super) async fn check_accessibility(&self) -> anyhow::Result<()> {
        let Some(packages) = npm_packages("axe-core") else {
            not_run("axe-core is not installed");
            return Ok(());
        };
        if self.page.eval("typeof axe").await? == "undefined" {
            self.page.eval(&(fs::read_to_string(packages.join("axe-core/axe.min.js"))? + ";0")).await?;
        }
        self.wait_for("!document.querySelector('.skeleton, [aria-busy=true]')").await?;
        let violations = self.page.eval(VIOLATIONS).await?;
        ensure!(violations == json!([]), "{}: {violations:#}", self.page.eval("location.hash").await?);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn first_link_skips_the_navigation_and_sign_in_loads_little() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::start(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    tab.go("#/nodes").await?;
    tab.page.eval("document.querySelector('a, button').focus()").await?;
    tab.wait_for("document.activeElement.getBoundingClientRect().top >= 0").await?;
    tab.page.press("Enter").await?;
    tab.wait_for("document.activeElement.matches('main') && location.hash === '#/nodes'").await?;

    fs::write(&fixture.access_file, rules("", ""))?;
    tab.wait_for("Boolean(document.querySelector('[name=token]'))").await?;
    let fresh = Tab {
        page: fixture.browser.open(&format!("{}/console/", fixture.cluster.nodes[0].api_url())).await?,
    };
    fresh.wait_for("Boolean(document.querySelector('[name=token]'))").await?;
    let bytes = "Promise.all(performance.getEntriesByType('resource').filter(({ name }) => /(js|css)$/.test(name))
        .map(async ({ name }) => Number((await fetch(name, { cache: 'no-store' })).headers.get('content-length'))))
        .then((sizes) => sizes.reduce((sum, size) => sum + size))";
    let bytes = fresh.page.eval(bytes).await?.as_u64();
    ensure!(matches!(bytes, Some(1..60_000)), "the sign-in page loads {bytes:?} bytes");
    fresh.check_accessibility().await?;
    fixture.finish().await
}
