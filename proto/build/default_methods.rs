//! Gives the methods of the generated server traits a default body that returns `UNIMPLEMENTED`, so
//! that a new unary RPC does not break existing implementations, such as users' mocks.
//!
//! tonic's `generate_default_stubs` is not an option: it also removes the associated stream types, which
//! existing implementations define.

/// Returns the generated `code` with a body for every method that has none.
pub(crate) fn add(code: &str) -> String {
    let mut output = String::new();
    // The method whose signature has begun. Those of clients start with `pub`.
    let mut method = None;
    for line in code.lines() {
        if let Some(signature) = line.trim_start().strip_prefix("async fn ") {
            method = signature.split('(').next();
        }
        let ended = method.take_if(|_| line.ends_with([';', '{']));
        if let (Some(name), Some(signature)) = (ended, line.strip_suffix(';')) {
            let message = format!("this server does not implement `{name}`");
            output += &format!("{signature} {{ Err(tonic::Status::unimplemented({message:?})) }}");
        } else {
            output += line;
        }
        output.push('\n');
    }
    output
}
