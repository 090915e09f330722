//! Tests that reports through `tracing` appear in the container's log. A single test, because a process has only one subscriber.

use logdb::{Level, Log, diagnostics, limits};

fn repeated(number: usize) {
    tracing::warn!(number, "the same again");
}

#[test]
fn warnings_errors_and_panics_are_lines_of_the_log_and_a_repeated_one_hides_no_other() {
    diagnostics::capture();
    tracing::warn!(file = "a\nb", "before the log was open");
    let log = Log::in_memory("n1");
    diagnostics::send_to(&log);
    tracing::info!("nobody asked for this");
    for number in 0..limits::REPORTS_AT_ONCE as usize + 500 {
        repeated(number);
    }
    tracing::error!("another one");
    assert!(
        std::thread::Builder::new()
            .name("link".into())
            .spawn(|| panic!("on purpose"))
            .unwrap()
            .join()
            .is_err()
    );

    let lines = log.newest(limits::RING_LINES);
    let messages: Vec<(Level, &str)> = lines.iter().map(|line| (line.level, line.message.as_str())).collect();
    assert_eq!(messages[0], (Level::Warn, r#"before the log was open: file="a\nb""#));
    assert!(lines.iter().all(|line| line.event == "diagnostic"));
    assert!(!messages.iter().any(|(_, text)| text.contains("nobody asked")));
    let repeated =
        messages.iter().filter(|(_, text)| text.starts_with("the same again: number=")).count() as u64;
    // On a slow machine the loop may take more than a second, and each second permits another line.
    assert!((limits::REPORTS_AT_ONCE..limits::REPORTS_AT_ONCE + 100).contains(&repeated), "{repeated}");
    assert!(messages.contains(&(Level::Error, "another one")));
    let (level, panic) = messages[messages.len() - 1];
    assert_eq!(level, Level::Error);
    assert!(panic.starts_with("thread \"link\" panicked at ") && panic.ends_with(": on purpose"), "{panic}");

    // A named report is neither filtered nor limited.
    let (before, count) = (log.last(), limits::REPORTS_AT_ONCE as usize + 5);
    tracing::info!(name: "disk-well", "well after {count} s");
    (0..count).for_each(|_| tracing::warn!(name: "lag", "late"));
    let lines = log.after(before, limits::RING_LINES);
    let named: Vec<_> = lines.iter().map(|line| (line.level, &*line.event, line.message.as_str())).collect();
    assert_eq!(named[0], (Level::Info, "disk-well", "well after 25 s"));
    assert_eq!(named[1..], vec![(Level::Warn, "lag", "late"); count]);
}
