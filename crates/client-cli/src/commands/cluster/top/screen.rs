//! The terminal of `top`: its alternate screen, its size and its keys.

use std::fmt::Write as _;
use std::io::{self, Read as _};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::mpsc;

use super::frame::{Line, Size, Style};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Switches to the alternate screen, hides the cursor, and cuts lines with wide characters instead of wrapping them.
const ENTER: &str = "\u{1b}[?1049h\u{1b}[?25l\u{1b}[?7l";
const LEAVE: &str = "\u{1b}[?7h\u{1b}[?25h\u{1b}[?1049l";
/// The size of a terminal that does not tell its own.
const DEFAULT_SIZE: Size = Size { columns: 80, rows: 24 };
/// Most keys that wait to be handled.
const WAITING_KEYS: usize = 16;
const CTRL_C: u8 = 0x03;
const CTRL_Z: u8 = 0x1a;
const CTRL_BACKSLASH: u8 = 0x1c;

/// What the user or the system wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Quit,
    Suspend,
    Redraw,
}

/// The terminal while `top` has it. Dropping this restores it.
pub(super) struct Screen {
    /// The modes to restore. `None` if standard input is no terminal.
    modes: Option<Termios>,
    keys: mpsc::Receiver<u8>,
    signals: Vec<(unix::Signal, Event)>,
}

impl Screen {
    pub(super) fn open() -> Result<Self, Failure> {
        let kinds = [
            (SignalKind::window_change(), Event::Redraw),
            (SignalKind::terminate(), Event::Quit),
            (SignalKind::hangup(), Event::Quit),
            (SignalKind::quit(), Event::Quit),
        ];
        let signals = kinds.into_iter().map(|(kind, event)| Ok((unix::signal(kind)?, event)));
        let signals = signals.collect::<io::Result<_>>();
        let signals = signals.map_err(|cause| Failure::error(format!("listening for signals: {cause}")))?;
        let (sender, keys) = mpsc::channel(WAITING_KEYS);
        let screen = Self { modes: termios::tcgetattr(io::stdin()).ok(), keys, signals };
        screen.enter()?;
        if screen.modes.is_some() {
            tokio::task::spawn_blocking(move || {
                io::stdin().lock().bytes().map_while(Result::ok).try_for_each(|key| sender.blocking_send(key))
            });
        }
        Ok(screen)
    }

    /// Takes the screen, and gets each key at once and without an echo, also those that would send signals.
    fn enter(&self) -> Result<(), Failure> {
        if let Some(mut modes) = self.modes.clone() {
            modes.local_modes -= LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG;
            modes.special_codes[SpecialCodeIndex::VMIN] = 1;
            modes.special_codes[SpecialCodeIndex::VTIME] = 0;
            termios::tcsetattr(io::stdin(), OptionalActions::Now, &modes)
                .map_err(|cause| Failure::error(format!("setting up the terminal: {cause}")))?;
        }
        output::bytes(ENTER.as_bytes())
    }

    /// Errors are ignored: the terminal may be gone.
    fn leave(&self) {
        let _ = output::bytes(LEAVE.as_bytes());
        if let Some(modes) = &self.modes {
            let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, modes);
        }
    }

    /// Gives the terminal back to the shell until the user continues the command, as Ctrl-Z does with other programs.
    pub(super) fn suspend(&self) -> Result<(), Failure> {
        self.leave();
        // Like the terminal, this stops the whole group of processes.
        let _ = kill(Pid::from_raw(0), Signal::SIGTSTP);
        self.enter()
    }

    pub(super) async fn next_event(&mut self) -> Event {
        let signals = self.signals.iter_mut().map(|(signal, event)| {
            Box::pin(async move {
                signal.recv().await;
                *event
            })
        });
        tokio::select! {
            Some(key) = self.keys.recv() => match key {
                b'q' | b'Q' | CTRL_C | CTRL_BACKSLASH => Event::Quit,
                CTRL_Z => Event::Suspend,
                _ => Event::Redraw,
            },
            (event, ..) = futures_util::future::select_all(signals) => event,
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.leave();
    }
}

/// The present size of the window.
pub(super) fn size() -> Size {
    let window = termios::tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_col > 0 && size.ws_row > 0);
    window.map_or(DEFAULT_SIZE, |size| Size { columns: size.ws_col.into(), rows: size.ws_row.into() })
}

/// Replaces each row of the window by a line. One write, so that nothing flickers.
pub(super) fn draw(lines: &[Line]) -> Result<(), Failure> {
    let (mut text, has_colours) = (String::new(), output::has_colours());
    for (row, line) in (1..).zip(lines) {
        let style = match line.style {
            Style::Heading => "1",
            Style::Problem if has_colours => "31",
            Style::Problem | Style::Plain => "0",
        };
        // Writing to a string cannot fail.
        let _ = write!(text, "\u{1b}[{row};1H\u{1b}[K\u{1b}[{style}m{}\u{1b}[0m", line.text);
    }
    output::bytes(text.as_bytes())
}
