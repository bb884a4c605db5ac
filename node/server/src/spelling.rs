//! Finds the existing name that a mistyped one was probably meant to be.

use rollcall_proto::control::escape;

/// The most edits by which a suggestion may differ from the mistyped name.
const MAX_EDITS: usize = 3;

/// Returns "did you mean `NAME`?" for the name in `known` that is closest to `typed`, if one is
/// close enough. Differences in case do not count.
pub fn suggestion(typed: &str, known: impl IntoIterator<Item: AsRef<str>>) -> Option<String> {
    let lowercase = typed.to_lowercase();
    let length = lowercase.chars().count();
    let allowed = (length / 3).clamp(1, MAX_EDITS);
    let (_, nearest) = known
        .into_iter()
        .filter(|name| name.as_ref() != typed && name.as_ref().chars().count().abs_diff(length) <= allowed)
        .map(|name| (strsim::osa_distance(&lowercase, &name.as_ref().to_lowercase()), name))
        .filter(|(edits, _)| *edits <= allowed && *edits < length)
        .min_by_key(|(edits, _)| *edits)?;
    Some(format!("did you mean `{}`?", escape(nearest.as_ref())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_similar_name_is_suggested() {
        let known = ["a", "print", "printers", "sign"];
        for (typed, meant) in [("sing", "sign"), ("SIGN", "sign"), ("printer", "printers"), ("A", "a")] {
            assert_eq!(suggestion(typed, known), Some(format!("did you mean `{meant}`?")));
        }
        for typed in ["doors", "b", "sign"] {
            assert_eq!(suggestion(typed, known), None, "{typed}");
        }
    }
}
