//! Finds the devices of a job's GPUs. CUDA counts only those that it can open, so in an allocation or a container the index 0 may be
//! `/dev/nvidia2`.

use std::path::Path;

use nix::unistd::{AccessFlags, access};

/// Most GPUs of one machine.
pub(super) const MAX_GPUS: u32 = 64;

/// `None` for a list with UUIDs.
pub(super) fn numbers(list: &str) -> Option<Vec<u32>> {
    list.split(',').map(|gpu| gpu.trim().parse().ok()).collect()
}

/// Turns CUDA's indices into the numbers of devices in the folder `dev`. `of_node` is the node's own `CUDA_VISIBLE_DEVICES`.
pub(super) fn devices(assigned: &str, of_node: &str, dev: &Path) -> Result<String, String> {
    // Unlike opening, this wakes no GPU. It also knows the devices that a cgroup denies.
    let can_open = |number: &u32| {
        access(&dev.join(format!("nvidia{number}")), AccessFlags::R_OK | AccessFlags::W_OK).is_ok()
    };
    let present: Vec<u32> = (0..MAX_GPUS).filter(can_open).collect();
    // A list that makes no sense as indices may name the devices themselves.
    let names_devices = numbers(of_node).is_some_and(|listed| {
        listed.iter().all(|number| present.contains(number))
            && listed.iter().any(|number| *number as usize >= present.len())
    });
    let Some(indices) = numbers(assigned).filter(|_| !present.is_empty() && !names_devices) else {
        return Ok(assigned.into());
    };
    let mut devices = Vec::new();
    for index in indices {
        let Some(number) = present.get(index as usize) else {
            return Err(format!(
                "its GPU has the index {index}, and its node can open only {}; correct the node's resource gpu or its \
                 CUDA_VISIBLE_DEVICES",
                text::counted(present.len() as u64, "NVIDIA device")
            ));
        };
        devices.push(number.to_string());
    }
    Ok(devices.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_counts_the_devices_that_the_node_has() {
        for (present, of_node, assigned, expected) in [
            ("2", "0", "0", Some("2")),
            ("1 3 10", "", "1,2", Some("3,10")),
            ("1 2 3", "1,2", "1", Some("2")),
            ("0 1 2 3", "1,3", "3", Some("3")),
            ("1 2", "1,2", "1", Some("1")),
            ("2", "GPU-8932f937", "GPU-8932f937", Some("GPU-8932f937")),
            ("ctl", "", "1", Some("1")),
            ("2", "", "1", None),
        ] {
            let dev = tempfile::tempdir().unwrap();
            for name in present.split(' ') {
                std::fs::write(dev.path().join(format!("nvidia{name}")), "").unwrap();
            }
            let found = devices(assigned, of_node, dev.path());
            assert_eq!(found.ok().as_deref(), expected, "{assigned} of {of_node:?} with {present}");
        }
    }
}
