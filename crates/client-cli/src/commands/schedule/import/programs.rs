//! Compares the words of a line with the programs and accounts of this machine.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use super::crontab::Variables;
use super::shell_line::ShellLine;

/// Where Ubuntu's cron and cronie look beside Debian's folders.
const LONGER_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/snap/bin";
/// Accounts that are no programs on any machine.
const USUAL_ACCOUNTS: [&str; 3] = ["root", "www-data", "nobody"];
/// Programs that a shell has built in, so that it needs no `PATH` for them.
const BUILT_IN: [&str; 10] = ["[", "cd", "echo", "false", "kill", "printf", "pwd", "test", "true", "wait"];

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

fn is_account(name: &str) -> bool {
    nix::unistd::User::from_name(name).is_ok_and(|user| user.is_some())
}

fn is_in_path_of_job(name: &str, variables: &Variables) -> bool {
    let home = Path::new(variables.get("HOME"));
    variables.get("PATH").split(':').any(|folder| is_executable(&home.join(folder).join(name)))
}

/// The folder in which another cron, or the user's shell, finds a program.
fn other_folder(name: &str) -> Option<PathBuf> {
    let own = std::env::var_os("PATH").unwrap_or_default();
    let mut folders = std::env::split_paths(LONGER_PATH).chain(std::env::split_paths(&own));
    folders.find(|folder| folder.is_absolute() && is_executable(&folder.join(name)))
}

/// Refuses a command that begins with the user column of `/etc/crontab`.
pub(super) fn check_user_column(command: &str, variables: &Variables) -> Result<(), String> {
    let mut words = command.split_whitespace();
    let first = words.next().unwrap_or_default();
    let refusal = "it names a user, as /etc/crontab does; remove that column";
    if USUAL_ACCOUNTS.contains(&first) {
        return Err(refusal.to_string());
    }
    let has_command = words.next().is_some_and(|word| !word.starts_with(['-', '<', '>', '|', '&', ';', '#']));
    if has_command
        && is_account(first)
        && !is_in_path_of_job(first, variables)
        && other_folder(first).is_none()
    {
        return Err(format!("{refusal}, or if {first} is a program, write its path"));
    }
    Ok(())
}

/// What may keep a command from doing what it did under cron.
pub(super) fn warnings(command: &str, variables: &Variables) -> Vec<String> {
    let mut warnings = Vec::new();
    if let [first, second] = command.split_whitespace().take(2).collect::<Vec<_>>()[..]
        && second.starts_with('/')
        && is_executable(Path::new(second))
        && is_account(first)
    {
        warnings.push(format!(
            "{first} runs as a program, with the argument {second}; if it is the user column of /etc/crontab, remove it"
        ));
    }
    let line = ShellLine::of(command);
    if line.changes_path || !variables.get("BASH_ENV").is_empty() {
        return warnings;
    }
    for name in &line.programs {
        if name.contains('/') || BUILT_IN.contains(&name.as_str()) || is_in_path_of_job(name, variables) {
            continue;
        }
        let Some(folder) = other_folder(name) else { continue };
        let (path, folder) = (variables.get("PATH"), folder.display());
        let remedy = match path.contains('$') {
            true => "a crontab replaces no variables in PATH, so write its folders out".to_string(),
            false => format!("put PATH={path}:{folder} above the line"),
        };
        warnings
            .push(format!("{name} is in {folder}, which the job's PATH lacks; {remedy}, and import again"));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_path(path: &str) -> Variables {
        let mut variables = Variables::of_cron();
        variables.set("PATH", path);
        variables
    }

    #[test]
    fn an_account_is_the_user_column_unless_it_is_a_program() {
        let usual = Variables::of_cron();
        for command in ["root run-parts /etc/cron.daily", "daemon /opt/x", "daemon cd / && x"] {
            assert!(check_user_column(command, &usual).unwrap_err().contains("names a user"), "{command}");
        }
        for command in ["sync /srv", "daemon --start", "daemon", "no-such-account /opt/x"] {
            assert_eq!(check_user_column(command, &usual), Ok(()), "{command}");
        }
        let folder = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/bin/sh", folder.path().join("daemon")).unwrap();
        let own = with_path(folder.path().to_str().unwrap());
        assert_eq!(check_user_column("daemon /bin/sh", &own), Ok(()));
        assert!(warnings("daemon /bin/sh", &own)[0].contains("user column"));
        assert_eq!(warnings("daemon /etc", &own), [""; 0]);
    }

    #[test]
    fn a_program_outside_the_path_of_the_job_is_named() {
        let short = with_path("/nowhere");
        let named = warnings("cd / && date >log; echo done", &short);
        assert!(named.len() == 1 && named[0].starts_with("date is in /"), "{named:?}");
        for command in ["/bin/date", "no-such-program date", ". ./profile; date", "PATH=/bin date"] {
            assert_eq!(warnings(command, &short), [""; 0], "{command}");
        }
        assert!(warnings("date", &with_path("$PATH:/opt"))[0].contains("replaces no variables"));
        assert_eq!(warnings("date", &Variables::of_cron()), [""; 0]);
    }
}
