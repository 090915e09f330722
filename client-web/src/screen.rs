//! What programs print and users type, for pages. Colours of terminals become those of the page, other control sequences are left
//! out, and marks that turn the direction of text are shown instead of obeyed: they could make a line read as something else.

use std::fmt::Write as _;

use anstyle_parse::{Params, Parser, Perform, Utf8Parser};

/// Returns the text as HTML, with its colours. What a carriage return overwrites, such as the steps of a progress bar, is left out.
pub(crate) fn html(text: &str) -> String {
    Terminal::default().line(text)
}

/// Shows the lines of one stream. A colour stays from one line to the next.
#[derive(Default)]
pub(crate) struct Terminal(Style);

impl Terminal {
    /// As [`html`].
    pub(crate) fn line(&mut self, text: &str) -> String {
        let mut screen = Screen { style: self.0, ..Screen::default() };
        let mut parser = Parser::<Utf8Parser>::new();
        for byte in text.bytes() {
            parser.advance(&mut screen, byte);
        }
        screen.close();
        self.0 = screen.style;
        screen.html
    }
}

/// Returns the text on one line without colours. It is not escaped.
pub(crate) fn line(text: &str) -> String {
    let mut line = Line(String::with_capacity(text.len()));
    let mut parser = Parser::<Utf8Parser>::new();
    for byte in text.bytes() {
        parser.advance(&mut line, byte);
    }
    line.0
}

/// Returns true for marks that change the direction of the text around them.
fn turns(letter: char) -> bool {
    matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Style {
    /// One of the 16 colours of terminals.
    colour: Option<u8>,
    bold: bool,
    faint: bool,
    underlined: bool,
}

#[derive(Default)]
struct Screen {
    html: String,
    style: Style,
    /// The style of the open element, if there is one.
    open: Option<Style>,
    /// Where the current line begins.
    line: usize,
    /// The cursor is back at the beginning of the line.
    returned: bool,
}

impl Screen {
    fn close(&mut self) {
        if self.open.take().is_some() {
            self.html.push_str("</span>");
        }
    }

    fn open(&mut self) {
        let wanted = Some(self.style).filter(|style| *style != Style::default());
        if self.open == wanted {
            return;
        }
        self.close();
        let Some(style) = wanted else { return };
        self.html.push_str("<span class=\"");
        if let Some(colour) = style.colour {
            let _ = write!(self.html, "t{colour} ");
        }
        for (is_set, class) in [(style.bold, "tb "), (style.faint, "tf "), (style.underlined, "tu ")] {
            self.html.push_str(if is_set { class } else { "" });
        }
        self.html.push_str("\">");
        self.open = wanted;
    }
}

impl Perform for Screen {
    fn print(&mut self, letter: char) {
        if std::mem::take(&mut self.returned) {
            self.html.truncate(self.line);
            self.open = None;
        }
        self.open();
        match letter {
            '&' => self.html.push_str("&amp;"),
            '<' => self.html.push_str("&lt;"),
            '>' => self.html.push_str("&gt;"),
            letter if turns(letter) => {
                let _ = write!(self.html, "<span class=\"turns\">⟨U+{:04X}⟩</span>", u32::from(letter));
            }
            letter if letter.is_control() && letter != '\t' => {}
            letter => self.html.push(letter),
        }
    }

    fn execute(&mut self, byte: u8) {
        match byte {
            b'\n' => {
                self.close();
                self.html.push('\n');
                (self.line, self.returned) = (self.html.len(), false);
            }
            b'\t' => self.print('\t'),
            b'\r' => self.returned = true,
            _ => {}
        }
    }

    fn csi_dispatch(&mut self, params: &Params, _: &[u8], _: bool, action: u8) {
        if action != b'm' {
            return;
        }
        if params.is_empty() {
            self.style = Style::default();
        }
        let mut codes = params.iter().map(|code| code.first().copied().unwrap_or(0));
        while let Some(code) = codes.next() {
            match code {
                0 => self.style = Style::default(),
                1 => self.style.bold = true,
                2 => self.style.faint = true,
                4 => self.style.underlined = true,
                22 => (self.style.bold, self.style.faint) = (false, false),
                24 => self.style.underlined = false,
                30..=37 => self.style.colour = Some(code as u8 - 30),
                90..=97 => self.style.colour = Some(code as u8 - 82),
                39 => self.style.colour = None,
                // One of 256 colours, or red, green and blue. Only the first 16 have a match here.
                38 | 48 => {
                    let colour = match codes.next() {
                        Some(5) => codes.next().filter(|colour| *colour < 16),
                        Some(2) => codes.nth(2).and(None),
                        _ => None,
                    };
                    if code == 38 {
                        self.style.colour = colour.map(|colour| colour as u8);
                    }
                }
                _ => {}
            }
        }
    }
}

struct Line(String);

impl Perform for Line {
    fn print(&mut self, letter: char) {
        if turns(letter) {
            let _ = write!(self.0, "⟨U+{:04X}⟩", u32::from(letter));
        } else if !letter.is_control() {
            self.0.push(letter);
        }
    }

    fn execute(&mut self, byte: u8) {
        if matches!(byte, b'\n' | b'\t' | b'\r') {
            self.0.push(' ');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_are_elements_and_everything_else_is_text() {
        assert_eq!(html("\u{1b}[31;1mno\u{1b}[0m <b>"), "<span class=\"t1 tb \">no</span> &lt;b&gt;");
        assert_eq!(html("\u{1b}[38;5;2mgood\u{1b}[m"), "<span class=\"t2 \">good</span>");
        assert_eq!(html("\u{1b}[38;2;1;2;3mx\u{1b}[48;5;200my"), "xy");
        assert_eq!(html("\u{1b}]0;title\u{7}a\u{1b}[2Jb\u{8}c\0"), "abc");
    }

    #[test]
    fn a_line_stays_red_on_the_next_and_each_line_is_closed() {
        assert_eq!(html("\u{1b}[31ma\nb"), "<span class=\"t1 \">a</span>\n<span class=\"t1 \">b</span>");
    }

    #[test]
    fn the_last_step_of_a_progress_bar_is_left() {
        assert_eq!(
            html("start\r\n\u{1b}[32m10 %\r20 %\r100 %\r\ndone"),
            "start\n<span class=\"t2 \">100 %</span>\n<span class=\"t2 \">done</span>"
        );
        assert_eq!(html("kept\r"), "kept");
    }

    #[test]
    fn tabs_keep_columns_apart() {
        assert_eq!([html("1\t23"), html("old\r\tnew"), line("1\t23")], ["1\t23", "\tnew", "1 23"]);
    }

    #[test]
    fn marks_that_turn_text_round_are_shown() {
        assert_eq!(html("a\u{202e}b"), "a<span class=\"turns\">⟨U+202E⟩</span>b");
        assert_eq!(line("a\u{202e}b\n\u{1b}[31mc\u{1b}[0m"), "a⟨U+202E⟩b c");
        assert_eq!(line("שלום, äöü"), "שלום, äöü");
    }
}
