//! Counts the GPUs of a new node with `nvidia-smi`.

use std::io::{self, Read as _, Seek as _};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use client_cli::output;
use executor::GpuSettings;
use system::child::wait_until;

use crate::settings::SettingsFile;

const KEY: &str = "worker.resources.gpu";
/// The program takes seconds to wake many cards, and never answers if one hangs.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Time for a killed program to end. One that hangs in the driver does not.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);
/// Most bytes of its output that are read.
const OUTPUT_BYTES: u64 = 256 << 10;
/// What it prints on a machine that has the driver and no card.
const NO_DEVICES: &str = "No devices";

/// Sets the resource `gpu`, unless it is given.
pub(super) fn add_to(settings: &mut SettingsFile) {
    if settings.get(KEY).is_some() {
        return;
    }
    let allowed = settings.text("worker.cuda_visible_devices");
    let allows_none = match allowed {
        Some(list) => GpuSettings::entries(list).is_empty(),
        // Slurm sets the variable in each allocation that has GPUs.
        None => std::env::var_os("SLURM_JOB_ID").is_some(),
    };
    if allows_none {
        return;
    }
    match list_devices(Command::new("nvidia-smi").arg("-L"), TIMEOUT) {
        Ok(listing) => {
            let count = count(&listing, allowed);
            if count > 0 {
                settings.set(KEY, count as i64);
            }
        }
        Err(why) => output::print_notice(&output::safe(&format!(
            "warning: the node offers no GPUs, because nvidia-smi {why}. If the machine has some, set {KEY} in node.toml"
        ))),
    }
}

/// The output of the command. It is empty on a machine without that program or without cards.
fn list_devices(command: &mut Command, timeout: Duration) -> Result<String, String> {
    let (status, listing) = match run(command, timeout) {
        Ok(ended) => ended,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(String::new()),
        Err(error) => return Err(format!("could not be run: {error}")),
    };
    match status {
        None => Err(format!("did not answer within {} s", timeout.as_secs())),
        Some(_) if listing.starts_with(NO_DEVICES) => Ok(String::new()),
        Some(status) if status.success() => Ok(listing),
        Some(status) => {
            let mut lines = listing.lines().map(str::trim);
            let cause = lines.find(|line| !line.is_empty() && uuid_in(line).is_none());
            Err(format!("failed: {}", cause.unwrap_or(&status.to_string()).trim_end_matches('.')))
        }
    }
}

/// Returns both output streams, and no status after the timeout.
fn run(command: &mut Command, timeout: Duration) -> io::Result<(Option<ExitStatus>, String)> {
    // Unlike a pipe, a file can be read while a process that hangs still has it.
    let mut file = system::memory_file("nvidia-smi")?;
    let mut child =
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file.try_clone()?).spawn()?;
    let status = wait_until(&mut child, Instant::now() + timeout)?;
    if status.is_none() {
        child.kill()?;
        wait_until(&mut child, Instant::now() + KILL_TIMEOUT)?;
    }
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(OUTPUT_BYTES).read_to_end(&mut bytes)?;
    Ok((status, String::from_utf8_lossy(&bytes).into_owned()))
}

/// The UUID in a line about a card or a MIG instance.
fn uuid_in(line: &str) -> Option<&str> {
    let (_, rest) = line.split_once("(UUID: ")?;
    Some(rest.split_once(')')?.0)
}

/// The number of devices that CUDA would show. `nvidia-smi` ignores `allowed`, the value of `CUDA_VISIBLE_DEVICES`.
fn count(listing: &str, allowed: Option<&str>) -> usize {
    let devices: Vec<&str> = listing.lines().filter_map(uuid_in).collect();
    let cards: Vec<&str> = devices.iter().copied().filter(|uuid| uuid.starts_with("GPU-")).collect();
    let Some(allowed) = allowed else { return cards.len() };
    let mut found = Vec::new();
    for entry in GpuSettings::entries(allowed) {
        let device = match entry.parse::<usize>() {
            Ok(index) => cards.get(index).copied(),
            Err(_) => find_uuid(entry, &devices),
        };
        // CUDA stops at an entry that names no device. Behind a repeated one, two units would be the same device.
        match device {
            Some(device) if !found.contains(&device) => found.push(device),
            _ => break,
        }
    }
    found.len()
}

/// The device that an entry names by its UUID, or by a beginning that no other has.
fn find_uuid<'a>(entry: &'a str, devices: &[&'a str]) -> Option<&'a str> {
    // `MIG-GPU-UUID/1/0` names an instance by its card. Newer drivers accept that form, but do not list it.
    if let Some((card, _)) = entry.strip_prefix("MIG-").and_then(|rest| rest.split_once('/')) {
        return find_uuid(card, devices).map(|_| entry);
    }
    let mut matching = devices.iter().filter(|uuid| uuid.starts_with(entry));
    let first = matching.next()?;
    matching.next().is_none().then_some(*first)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTING: &str = "\
GPU 0: NVIDIA GeForce RTX 4090 (UUID: GPU-aa11)
GPU 1: NVIDIA GeForce RTX 4090 (UUID: GPU-aa22)
GPU 2: NVIDIA A100-SXM4-40GB (UUID: GPU-bb33)
  MIG 3g.20gb     Device  0: (UUID: MIG-cc44)
  MIG 3g.20gb     Device  1: (UUID: MIG-dd55)
";

    #[test]
    fn only_the_devices_that_cuda_would_show_are_counted() {
        assert_eq!(count(LISTING, None), 3);
        assert_eq!(count("", Some("0")), 0);
        for (allowed, expected) in [
            ("", 0),
            ("1", 1),
            ("2, 0,", 2),
            ("0,2,-1,1", 2),
            ("0,3,1", 1),
            ("0,0,1", 1),
            ("NoDevFiles", 0),
            ("GPU-aa22,GPU-b", 2),
            ("GPU-aa", 0),
            ("GPU-ee66,GPU-aa11", 0),
            ("MIG-cc44,MIG-dd55", 2),
            ("MIG-GPU-bb33/1/0,MIG-GPU-bb33/2/0,MIG-GPU-ee66/1/0", 2),
        ] {
            assert_eq!(count(LISTING, Some(allowed)), expected, "{allowed:?}");
        }
    }

    #[test]
    fn a_machine_without_cards_is_no_failure_and_a_broken_driver_is() {
        let of_script =
            |script: &str, timeout| list_devices(Command::new("sh").args(["-c", script]), timeout);
        assert_eq!(list_devices(&mut Command::new("/nonexistent/nvidia-smi"), TIMEOUT), Ok(String::new()));
        assert_eq!(of_script("echo No devices were found; exit 6", TIMEOUT), Ok(String::new()));
        let broken = "echo 'GPU 0: T4 (UUID: GPU-aa11)'; echo Unknown Error. >&2; exit 15";
        assert_eq!(of_script(broken, TIMEOUT), Err("failed: Unknown Error".into()));
        assert_eq!(of_script("exec sleep 600", Duration::ZERO), Err("did not answer within 0 s".into()));
    }
}
