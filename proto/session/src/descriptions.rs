//! The rules for descriptions of actions.

use crate::{
    limits::{DESCRIPTION_BYTES, DESCRIPTIONS_BYTES},
    messages::Profile,
};

/// Checks `Profile.descriptions`.
///
/// # Errors
/// Returns a message that names the cause.
pub fn check_descriptions(profile: &Profile) -> Result<(), String> {
    for (action, text) in &profile.descriptions {
        if !profile.actions.contains(action) {
            return Err(format!("{action:?} has a description, but is not an action of the device"));
        }
        if text.len() > DESCRIPTION_BYTES || text.contains(char::is_control) {
            return Err(format!(
                "the description of {action:?} must be one line of at most {DESCRIPTION_BYTES} bytes"
            ));
        }
    }
    if profile.descriptions.values().map(String::len).sum::<usize>() > DESCRIPTIONS_BYTES {
        return Err(format!("the descriptions must have at most {DESCRIPTIONS_BYTES} bytes in total"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_is_one_short_line_about_a_known_action() {
        let check = |count: usize, described: &str, text: &str| {
            let actions: Vec<_> = (0..count).map(|number| format!("a{number}")).collect();
            let descriptions =
                (0..count).map(|number| (format!("{described}{number}"), text.to_owned())).collect();
            check_descriptions(&Profile { actions, descriptions, ..Profile::default() })
        };
        let longest = "x".repeat(DESCRIPTION_BYTES);
        assert_eq!(check(64, "a", &longest), Ok(()));
        assert!(check(65, "a", &longest).unwrap_err().contains("in total"));
        assert!(check(1, "a", &format!("{longest}x")).unwrap_err().contains("one line"));
        assert!(check(1, "a", "two\nlines").unwrap_err().contains("one line"));
        assert!(check(1, "b", "text").unwrap_err().contains("not an action"));
    }
}
