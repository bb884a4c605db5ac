//! Booleans as people and localized spreadsheets write them.

/// The words for true and false that spreadsheets save, in lower case.
const SAVED: [&str; 2] = [
    "true wahr vrai verdadero vero waar verdadeiro sant sann sand tosi prawda pravda igaz doğru adevărat \
     cert tõene истина істина αληθες αληθές",
    "false falsch faux falso onwaar falskt usann falsk epätosi fałsz nepravda hamis yanliş yanlış fals \
     väär ложь хибність ψευδες ψευδές",
];
/// The further words that people type.
const TYPED: [&str; 2] = [
    "yes y 1 on enabled ja oui si sí sì sim tak ano igen evet kyllä да 是 はい",
    "no n 0 off disabled nein nee nej nei non não nie ne nem hayır ei нет 否 いいえ",
];

/// Parses the value of `field`. An empty string is `None`.
pub(super) fn boolean(field: &str, text: &str) -> Result<Option<bool>, String> {
    match find(SAVED, text).or_else(|| find(TYPED, text)) {
        None if !text.is_empty() => Err(format!("`{field}` must be true or false, but is `{text}`")),
        value => Ok(value),
    }
}

/// Parses a boolean that a spreadsheet has written, which it does in capitals.
pub(super) fn saved(text: &str) -> Option<bool> {
    if text.contains(char::is_lowercase) { None } else { find(SAVED, text) }
}

fn find(words: [&str; 2], text: &str) -> Option<bool> {
    let text = text.to_lowercase();
    words.iter().position(|words| words.split(' ').any(|word| word == text)).map(|position| position == 0)
}
