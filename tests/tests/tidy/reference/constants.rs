//! Reads the values of constants from the sources, so that a package need not export a limit for the manual's sake.

use tests::source::root;

/// The value of a constant in a file of the workspace. That of a `Duration` is in milliseconds.
pub fn value(file: &str, name: &str) -> u64 {
    let code = std::fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"));
    evaluate(&code, name)
        .unwrap_or_else(|| panic!("{file} has no constant {name} of a form that is known here"))
}

/// The value of numbers and names with `+`, `-`, `*` and `<<`. Only a whole operand can stand in parentheses.
fn evaluate(code: &str, expression: &str) -> Option<u64> {
    let expression = expression.trim();
    if let Some(seconds) = expression.strip_prefix("Duration::from_secs") {
        return Some(evaluate(code, seconds)? * 1_000);
    }
    if let Some(inner) = expression.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) {
        return evaluate(code, inner);
    }
    // The operator that binds least comes first.
    for operator in ["<<", "+", "-", "*"] {
        let is_outside = |(at, _): &(usize, &str)| !expression[*at..].contains(')');
        let Some((at, _)) = expression.rmatch_indices(operator).find(is_outside) else { continue };
        let left = evaluate(code, &expression[..at])?;
        let right = evaluate(code, &expression[at + operator.len()..])?;
        return Some(match operator {
            "<<" => left << right,
            "+" => left + right,
            "-" => left - right,
            _ => left * right,
        });
    }
    if let Ok(number) = expression.replace('_', "").parse() {
        return Some(number);
    }
    let (_, definition) = code.split_once(&format!("const {expression}: "))?;
    let (_, definition) = definition.split_once('=')?;
    evaluate(code, definition.split(';').next()?)
}

#[test]
fn a_constant_has_the_value_that_the_compiler_gives_it() {
    use protocol::limits;
    let read = |name| value("crates/protocol/src/limits.rs", name);
    assert_eq!(read("OUTPUT_BYTES"), limits::OUTPUT_BYTES as u64);
    assert_eq!(read("VARIABLE_BYTES"), limits::VARIABLE_BYTES as u64);
    assert_eq!(read("KEEP_MS"), limits::KEEP_MS);
    assert_eq!(evaluate("const A: Duration = Duration::from_secs(2 * 30);", "A"), Some(60_000));
    assert_eq!(evaluate("", "2 * (3 + 4)"), None, "an unknown form is no wrong value");
}
