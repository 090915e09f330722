//! Compares the output that a page shows in a block of its own with what the commands before it have printed.

use super::{Block, Step, blocks, is_as_promised};

/// The language of a block that shows output.
const TEXT: &str = "text";

/// What one step has printed.
#[derive(Debug)]
pub(super) struct Printed {
    pub(super) out: String,
    pub(super) err: String,
}

/// All blocks of the page that show other output than was printed.
pub(super) fn faults(page: &str, steps: &[Step], printed: &[Printed]) -> Vec<String> {
    let blocks = blocks(page);
    let mut faults = Vec::new();
    for (at, shown) in blocks.iter().enumerate() {
        let Some(typed) = source_of(shown, &blocks[..at]) else { continue };
        let mut of_block = Vec::new();
        for (step, printed) in steps.iter().zip(printed) {
            if step.block == typed.line && !step.is_hidden {
                of_block.push(printed);
            }
        }
        let of_last = &of_block[of_block.len().saturating_sub(1)..];
        if !shows(&shown.text, &of_block) && !shows(&shown.text, of_last) {
            let real = joined(&of_block, |one| [&one.err, &one.out]);
            faults.push(format!(
                "line {}: the page shows\n{}but the block printed\n{real}",
                shown.line, shown.text
            ));
        }
    }
    faults
}

/// The typed block whose output `shown` is, if any.
fn source_of<'a>(shown: &Block, earlier: &'a [Block]) -> Option<&'a Block> {
    if shown.note("output").is_some() {
        return earlier.iter().rfind(|block| block.is_run());
    }
    if shown.language != TEXT || !shown.follows_block || shown.note("not checked").is_some() {
        return None;
    }
    earlier.last().filter(|block| block.is_run())
}

/// The two streams are kept in separate files, so their order on a terminal is not known.
fn shows(text: &str, printed: &[&Printed]) -> bool {
    let screens = [
        joined(printed, |one| [&one.out, ""]),
        joined(printed, |one| [&one.err, &one.out]),
        joined(printed, |one| [&one.out, &one.err]),
    ];
    screens.iter().any(|screen| is_as_promised(screen, text))
}

fn joined(printed: &[&Printed], streams: fn(&Printed) -> [&str; 2]) -> String {
    let mut screen = String::new();
    for stream in printed.iter().flat_map(|one| streams(one)) {
        screen.push_str(stream);
        if !stream.is_empty() && !stream.ends_with('\n') {
            screen.push('\n');
        }
    }
    screen
}
