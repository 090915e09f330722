//! What a program printed, as a terminal would show it at the end: for lists, pages, log lines and messages.

use alloc::string::String;
use alloc::vec::Vec;

const ESCAPE: char = '\u{1b}';
const BELL: char = '\u{7}';
const BACKSPACE: char = '\u{8}';
/// The last column to which a control sequence can move: what is skipped is filled with blanks.
const COLUMNS: usize = 200;

/// How a character is shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Style {
    /// One of the 16 colours of terminals.
    pub colour: Option<u8>,
    /// Bold.
    pub bold: bool,
    /// Faint.
    pub faint: bool,
    /// Underlined.
    pub underlined: bool,
}

/// A character of a line.
pub type Cell = (char, Style);

/// Returns printed text without control sequences and control characters. A carriage return begins the line again, so that of a
/// progress bar its last state is left. Tabs and line breaks stay. Cut the text afterwards: a part of a sequence is text.
#[must_use]
pub fn plain_text(printed: &str) -> String {
    if !printed.chars().any(|c| c.is_control() && c != '\n' && c != '\t') {
        return String::from(printed);
    }
    let mut text = String::with_capacity(printed.len());
    lines(printed, &mut Style::default(), |line| text.extend(line.iter().map(|(c, _)| c)));
    text
}

/// Calls `on_line` with each finished line, including its line break, which has no style. `style` stays for the next text.
pub fn lines(printed: &str, style: &mut Style, mut on_line: impl FnMut(&[Cell])) {
    let (mut line, mut column) = (Vec::new(), 0_usize);
    let mut rest = printed.chars();
    while let Some(c) = rest.next() {
        match c {
            '\n' => {
                line.push((c, Style::default()));
                on_line(&line);
                line.clear();
                column = 0;
            }
            '\r' => column = 0,
            BACKSPACE => column = column.saturating_sub(1),
            ESCAPE => match rest.next() {
                Some('[') => column = control_sequence(&mut rest, &mut line, column, style),
                // A title, a link and the like: up to BEL or ESC \, but not beyond the line if that is missing.
                Some(']' | 'P' | 'X' | '^' | '_') => skip_string(&mut rest),
                Some(' '..='/') => {
                    rest.find(|c| !(' '..='/').contains(c));
                }
                _ => {}
            },
            '\u{9b}' => column = control_sequence(&mut rest, &mut line, column, style),
            c if c.is_control() && c != '\t' => {}
            c => {
                if line.len() <= column {
                    line.resize(column + 1, (' ', Style::default()));
                }
                line[column] = (c, *style);
                column += 1;
            }
        }
    }
    on_line(&line);
}

/// Reads the rest of a control sequence, applies those of colours and progress bars, and returns the new column.
fn control_sequence(
    rest: &mut core::str::Chars<'_>,
    line: &mut Vec<Cell>,
    column: usize,
    style: &mut Style,
) -> usize {
    let (all, mut parameter) = (rest.as_str(), None);
    let end = loop {
        let before = rest.clone();
        match rest.next() {
            Some(digit @ '0'..='9') => {
                let digit = digit as usize - '0' as usize;
                parameter = Some(parameter.unwrap_or(0_usize).saturating_mul(10).saturating_add(digit));
            }
            Some(' '..='?') => {}
            Some(end @ '@'..='~') => break end,
            // Not part of a sequence: text again.
            _ => {
                *rest = before;
                return column;
            }
        }
    };
    let moved = match (end, parameter) {
        ('K', None | Some(0)) => {
            line.truncate(column);
            column
        }
        ('K', Some(2)) => {
            line.clear();
            column
        }
        ('C', count) => column.saturating_add(count.unwrap_or(1).max(1)),
        ('D', count) => column.saturating_sub(count.unwrap_or(1).max(1)),
        ('G', to) => to.unwrap_or(1).saturating_sub(1),
        ('m', _) => {
            style.select(&all[..all.len() - rest.as_str().len() - 1]);
            column
        }
        _ => column,
    };
    moved.min(line.len().max(COLUMNS))
}

impl Style {
    /// Applies parameters such as `1;31`.
    fn select(&mut self, parameters: &str) {
        // The parts of a parameter with colons, such as `38:5:2`, are left out.
        let mut codes =
            parameters.split(';').map(|code| if code.is_empty() { Some(0) } else { code.parse::<u8>().ok() });
        while let Some(code) = codes.next() {
            match code {
                Some(0) => *self = Self::default(),
                Some(1) => self.bold = true,
                Some(2) => self.faint = true,
                Some(4) => self.underlined = true,
                Some(22) => (self.bold, self.faint) = (false, false),
                Some(24) => self.underlined = false,
                Some(code @ 30..=37) => self.colour = Some(code - 30),
                Some(code @ 90..=97) => self.colour = Some(code - 82),
                Some(39) => self.colour = None,
                // One of 256 colours, or red, green and blue. Only the first 16 have a match here.
                Some(code @ (38 | 48)) => {
                    let colour = match codes.next().flatten() {
                        Some(5) => codes.next().flatten().filter(|colour| *colour < 16),
                        Some(2) => codes.nth(2).and(None),
                        _ => None,
                    };
                    self.colour = if code == 38 { colour } else { self.colour };
                }
                _ => {}
            }
        }
    }
}

fn skip_string(rest: &mut core::str::Chars<'_>) {
    loop {
        let before = rest.clone();
        match rest.next() {
            None | Some(BELL | '\u{9c}') => return,
            Some(ESCAPE) if rest.clone().next() == Some('\\') => {
                rest.next();
                return;
            }
            Some('\n' | ESCAPE) => {
                *rest = before;
                return;
            }
            Some(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_is_what_a_terminal_shows() {
        for (printed, shown) in [
            ("plain\ttext ñ\n", "plain\ttext ñ\n"),
            ("\u{1b}[1;31merror\u{1b}[0m: no such file\r\n", "error: no such file\n"),
            (" 40%\r 41%\r100%\ndone", "100%\ndone"),
            ("a long state\rdone\u{1b}[K\n", "done\n"),
            ("a long state\u{1b}[2K\u{1b}[1Gdone", "done"),
            ("12 of 40\u{8}\u{8}50", "12 of 50"),
            (
                "\u{1b}]0;a title\u{7}text \u{1b}]8;;http://a.example\u{1b}\\link\u{1b}]8;;\u{1b}\\",
                "text link",
            ),
            ("\u{1b}]0;a title without an end\nnext line", "\nnext line"),
            ("\u{1b}(Btext\u{1b}=\u{1b}[?25l\u{9b}32m\u{0}\u{7}.", "text."),
            ("a\u{1b}[3Cb\u{1b}[Dc", "a   c"),
            ("cut \u{1b}[1;3", "cut "),
            ("\u{1b}", ""),
            ("no sequence \u{1b}[ñ", "no sequence ñ"),
        ] {
            assert_eq!(plain_text(printed), shown, "{printed:?}");
        }
    }

    #[test]
    fn a_column_far_away_takes_no_memory() {
        assert_eq!(plain_text("a\u{1b}[99999999999999999999Gb").len(), COLUMNS + 1);
        assert_eq!(plain_text(&"\u{1b}[199C".repeat(9)), "");
        assert!(plain_text(&"\u{1b}[199Cx".repeat(9)).len() <= COLUMNS + 9);
    }

    /// Random text out of the characters that matter: the function ends, and leaves no control character.
    #[test]
    fn no_control_character_is_left() {
        let alphabet: Vec<char> =
            "a9;?[]()\\GKCDPX \t\n\r\u{1b}\u{1b}\u{1b}\u{8}\u{7}\u{9b}\u{9c}ñ".chars().collect();
        let mut random = 88_172_645_463_325_252_u64;
        for _ in 0..2_000 {
            let printed: String = (0..40)
                .map(|_| {
                    random ^= random << 13;
                    random ^= random >> 7;
                    random ^= random << 17;
                    alphabet[usize::try_from(random % alphabet.len() as u64).unwrap()]
                })
                .collect();
            let shown = plain_text(&printed);
            assert!(
                !shown.chars().any(|c| c.is_control() && c != '\n' && c != '\t'),
                "{printed:?}: {shown:?}"
            );
            assert_eq!(plain_text(&shown), shown);
        }
    }
}
