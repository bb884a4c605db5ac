//! `--label-file`: keeps the device's labels equal to those of a file that other programs rewrite.

use std::{collections::BTreeMap, convert::Infallible, path::PathBuf, time::Duration};

use rollcall_transport::read_text;
use tokio::{task::spawn_blocking, time::sleep};

use super::pair;
use crate::{device::check_labels, labels::Labels};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A change counts only if it lasts this long, because a writer may truncate the file first.
const SETTLE_TIME: Duration = Duration::from_millis(200);

/// The file's contents, or why it cannot be read.
type Contents = Result<String, String>;

pub(super) struct LabelFile {
    path: PathBuf,
    /// The labels of `--label`, which the file overrides.
    given: BTreeMap<String, String>,
    contents: Contents,
    /// `given`, and the labels of the last valid contents.
    pub(super) labels: BTreeMap<String, String>,
}

impl LabelFile {
    /// Reads the file. A mistake in it is only logged, so that it cannot make the device unreachable.
    pub(super) async fn open(path: PathBuf, given: BTreeMap<String, String>) -> Self {
        let mut file = Self { path, labels: given.clone(), given, contents: Ok(String::new()) };
        let contents = file.read().await;
        file.apply(contents);
        file
    }

    pub(super) async fn follow(&mut self, labels: &Labels) -> Infallible {
        loop {
            sleep(POLL_INTERVAL).await;
            let contents = self.read().await;
            if contents != self.contents {
                sleep(SETTLE_TIME).await;
                if self.read().await == contents {
                    self.apply(contents);
                    // `apply` has validated them.
                    let _ = labels.replace(self.labels.clone());
                }
            }
        }
    }

    async fn read(&self) -> Contents {
        let path = self.path.clone();
        let read = spawn_blocking(move || read_text(&path)).await;
        read.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }

    fn apply(&mut self, contents: Contents) {
        let path = self.path.display();
        match contents.clone().and_then(|text| parse(&text, &self.given)) {
            Ok(labels) => {
                tracing::info!(%path, ?labels, "read the label file");
                self.labels = labels;
            }
            Err(error) => {
                tracing::error!(%path, error, "cannot use the label file; ignoring it until it changes")
            }
        }
        self.contents = contents;
    }
}

/// Parses lines of `KEY=VALUE`, as in a shell's or systemd's environment file, on top of `given`.
fn parse(text: &str, given: &BTreeMap<String, String>) -> Result<BTreeMap<String, String>, String> {
    if text.trim().is_empty() {
        return Err(
            "it is empty, as after an interrupted write; to set no labels, write a comment".to_owned()
        );
    }
    let mut labels = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (key, value) = line.split_once('=').ok_or_else(|| format!("line {number}: must be KEY=VALUE"))?;
        let value = value.trim();
        let unquoted =
            ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
        if unquoted.is_none() && value.contains(" #") {
            return Err(format!("line {number}: put the comment on its own line, or quote the value"));
        }
        let checked = pair(&format!("{}={}", key.trim(), if unquoted.is_some() { "" } else { value }));
        let (key, value) = checked.map_err(|problem| format!("line {number}: {problem}"))?;
        if labels.insert(key.clone(), unquoted.map_or(value, str::to_owned)).is_some() {
            return Err(format!("line {number}: the label {key:?} is given twice"));
        }
    }
    let labels = given.clone().into_iter().chain(labels).collect();
    check_labels(&labels).map_err(|error| error.to_string())?;
    Ok(labels)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_as_people_write_them_give_the_same_labels() {
        let labels = |version: &str| {
            BTreeMap::from([("site".into(), "oslo".into()), ("version".into(), version.into())])
        };
        for text in ["version=2", "# App\r\n\r\n version = 2 \r\n", "version=\"2\"\n", "version='2'"] {
            assert_eq!(parse(text, &labels("1")), Ok(labels("2")), "{text:?}");
        }
        assert_eq!(parse("# None", &labels("1")), Ok(labels("1")));
    }

    #[test]
    fn mistakes_are_named() {
        let long = format!("version={}", "9".repeat(129));
        for (text, problem) in
            [("a=1\n2.0.1", "line 2: must be KEY=VALUE"), ("a=1\na=2", "given twice"), (&long, "129 bytes")]
        {
            let error = parse(text, &BTreeMap::new()).unwrap_err();
            assert!(error.contains(problem), "{error}");
        }
    }

    #[test]
    fn empty_file_and_trailing_comment_are_refused() {
        let parsed = |text| parse(text, &BTreeMap::new());
        assert!(parsed(" \n").unwrap_err().contains("empty"));
        assert!(parsed("version=2 # new").unwrap_err().contains("comment"));
        assert_eq!(parsed("site='Hall #3'").unwrap()["site"], "Hall #3");
    }
}
