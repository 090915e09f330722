//! What programs print and users type, for pages. Colours of terminals become those of the page, other control sequences are left
//! out, and marks that turn the direction of text are shown instead of obeyed: they could make a line read as something else.

use std::fmt::Write as _;

use text::terminal::{self, Cell, Style};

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
        let mut html = String::with_capacity(text.len());
        terminal::lines(text, &mut self.0, |line| {
            line.chunk_by(|left, right| left.1 == right.1).for_each(|run| add_run(&mut html, run));
        });
        html
    }
}

/// Returns the text on one line without colours. It is not escaped.
pub(crate) fn line(text: &str) -> String {
    // In a name or a log line, nothing may be overwritten.
    let plain = text::plain_text(&text.replace(['\n', '\t', '\r'], " ").replace('\u{8}', ""));
    let mut line = String::with_capacity(plain.len());
    for letter in plain.chars() {
        if turns(letter) {
            let _ = write!(line, "⟨U+{:04X}⟩", u32::from(letter));
        } else {
            line.push(letter);
        }
    }
    line
}

/// Returns true for marks that change the direction of the text around them.
fn turns(letter: char) -> bool {
    matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Adds characters of one style.
fn add_run(html: &mut String, run: &[Cell]) {
    let style = run.first().map(|(_, style)| *style).filter(|style| *style != Style::default());
    if let Some(style) = style {
        html.push_str("<span class=\"");
        if let Some(colour) = style.colour {
            let _ = write!(html, "t{colour} ");
        }
        for (is_set, class) in [(style.bold, "tb "), (style.faint, "tf "), (style.underlined, "tu ")] {
            html.push_str(if is_set { class } else { "" });
        }
        html.push_str("\">");
    }
    for &(letter, _) in run {
        match letter {
            '&' => html.push_str("&amp;"),
            '<' => html.push_str("&lt;"),
            '>' => html.push_str("&gt;"),
            letter if turns(letter) => {
                let _ = write!(html, "<span class=\"turns\">⟨U+{:04X}⟩</span>", u32::from(letter));
            }
            letter => html.push(letter),
        }
    }
    html.push_str(style.map_or("", |_| "</span>"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_are_elements_and_everything_else_is_text() {
        assert_eq!(html("\u{1b}[31;1mno\u{1b}[0m <b>"), "<span class=\"t1 tb \">no</span> &lt;b&gt;");
        assert_eq!(html("\u{1b}[38;5;2mgood\u{1b}[m"), "<span class=\"t2 \">good</span>");
        assert_eq!(html("\u{1b}[38;2;1;2;3mx\u{1b}[48;5;200my"), "xy");
        assert_eq!(html("\u{1b}]0;title\u{7}a\u{1b}[2Jb\u{8}c\0"), "ac");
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
        assert_eq!(html("10%\u{8}\u{8}\u{8}99%"), "99%");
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
