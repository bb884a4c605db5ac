//! Runs the released Python, JavaScript and Java libraries against current nodes. The Python and
//! JavaScript packages run the cluster tests with which they were released.

use std::path::{Path, PathBuf};

use rollcall_cluster_tests::{Cluster, ClusterPlan, SPREAD_TIMEOUT, path_with, require};
use tokio::{process::Command, sync::OnceCell};

use super::{fleet::PROGRAMS, release};
use crate::libraries::{java, javascript, python, rules};

/// Returns the directory `agent/NAME` of the release.
pub(super) async fn library(name: &str) -> anyhow::Result<PathBuf> {
    Ok(release().await?.sources.join("agent").join(name))
}

/// Returns the class path of the released jar and the test programs, which are built once. Returns
/// `None` if the machine has no JDK.
pub(super) async fn java_classes() -> anyhow::Result<Option<&'static str>> {
    static CLASSES: OnceCell<String> = OnceCell::const_new();
    let library = library("java").await?;
    let Some((javac, jar)) = require("javac").zip(require("jar")) else { return Ok(None) };
    Ok(Some(CLASSES.get_or_try_init(|| build_java(&library, javac, jar)).await?))
}

async fn build_java(library: &Path, javac: PathBuf, jar: PathBuf) -> anyhow::Result<String> {
    let out = library.join("target");
    let path = path_with(&out.join("bin"), &[javac.clone(), jar])?;
    java::run(Command::new(library.join("build")).arg(&out).env("PATH", path)).await?;
    let classes = format!("{0}:{0}/*", out.display());
    let mut javac = Command::new(javac);
    javac.args(["-J-XX:TieredStopAtLevel=1", "-Xlint:all", "-Werror", "-cp", &classes, "-d"]).arg(&out);
    javac.arg(library.join("src/test/java/rollcall/device/ClusterDevice.java"));
    java::run(javac.arg(format!("{PROGRAMS}/WorkDevice.java"))).await?;
    Ok(classes)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds the binaries of a released commit"]
async fn released_python_package_passes_its_cluster_tests() -> anyhow::Result<()> {
    let package = library("python").await?;
    let cluster = Cluster::start(3).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    python::run_in(&package, &cluster, "test_cluster.py", "pytest", &[]).await?;
    cluster.finish().await?;

    let cli = release().await?.binaries.rollcall.display().to_string();
    for tests in ["test_credentials.py", "test_own_keys.py"] {
        let cluster = ClusterPlan::of(1).secured().access(&rules(), &[]).start().await?;
        let certificates = cluster.certificates()?.directory().display().to_string();
        let variables = [("ROLLCALL_CERTIFICATES", certificates.as_str()), ("ROLLCALL_CLI", &cli)];
        python::run_in(&package, &cluster, tests, "pytest, cryptography", &variables).await?;
        cluster.finish().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds the binaries of a released commit"]
async fn released_javascript_package_passes_its_cluster_tests() -> anyhow::Result<()> {
    let package = library("js").await?;
    let cluster = Cluster::start(3).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    javascript::run_in(&package, &cluster, "cluster.test.js", &[]).await?;
    cluster.finish().await?;

    let cli = release().await?.binaries.rollcall.display().to_string();
    for tests in ["credentials.test.js", "cluster_enrolment.test.js"] {
        let cluster = ClusterPlan::of(1).secured().access(&rules(), &[]).start().await?;
        let certificates = cluster.certificates()?.directory().display().to_string();
        let ca = format!("{certificates}/ca.pem");
        let variables = [
            ("NODE_EXTRA_CA_CERTS", ca.as_str()),
            ("ROLLCALL_CERTIFICATES", &certificates),
            ("ROLLCALL_CLI", &cli),
            ("ROLLCALL_RUNTIME", "node"),
            ("ROLLCALL_SECURED", "1"),
        ];
        javascript::run_in(&package, &cluster, tests, &variables).await?;
        cluster.finish().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds the binaries of a released commit"]
async fn released_java_library_passes_the_cluster_tests() -> anyhow::Result<()> {
    let Some(classes) = java_classes().await? else { return Ok(()) };
    Box::pin(java::check_calls_commands_and_events(classes)).await?;
    Box::pin(java::check_running_calls(classes)).await?;
    Box::pin(java::check_stream(classes)).await?;
    Box::pin(java::check_enrolment(classes)).await
}
