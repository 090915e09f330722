//! The part of a machine that this process has. Under Slurm it is read from variables, because many sites have no cgroup that would tell.

/// An allocation. What Slurm does not say is `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allocation {
    /// Its cores.
    pub cores: Option<u32>,
    /// Its memory.
    pub memory_bytes: Option<u64>,
    /// When it ends, in milliseconds since 1970.
    pub end_wall_ms: Option<u64>,
    /// Other nodes use the same cores and memory, as under `up`.
    pub is_shared: bool,
}

impl Allocation {
    /// Reads the variables of this process.
    #[must_use]
    pub fn of_process() -> Self {
        Self::read(|name| std::env::var(name).ok())
    }

    fn read(variable: impl Fn(&str) -> Option<String>) -> Self {
        if variable("SLURM_JOB_ID").is_none() {
            return Self::default();
        }
        // For memory, 0 means all of the machine.
        let number = |name: &str| variable(name)?.parse::<u64>().ok().filter(|number| *number > 0);
        // The tasks that `srun` starts on one machine share what the variables name.
        let tasks = variable("SLURM_GTIDS").map_or(1, |ids| ids.split(',').count() as u64);
        let cores = number("SLURM_CPUS_ON_NODE").map(|cores| (cores / tasks).max(1));
        let of_node = || Some(number("SLURM_MEM_PER_NODE")? / tasks);
        let of_cores = || number("SLURM_MEM_PER_CPU")?.checked_mul(cores?);
        let of_gpus =
            || Some(number("SLURM_MEM_PER_GPU")?.checked_mul(number("SLURM_GPUS_ON_NODE")?)? / tasks);
        let memory_mib = of_node().or_else(of_cores).or_else(of_gpus);
        Self {
            cores: cores.and_then(|cores| u32::try_from(cores).ok()),
            memory_bytes: memory_mib.map(|mib| mib.saturating_mul(1 << 20)),
            end_wall_ms: number("SLURM_JOB_END_TIME").map(|seconds| seconds.saturating_mul(1_000)),
            is_shared: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &str) -> Allocation {
        Allocation::read(|name| {
            let mut values =
                variables.split(' ').filter_map(|pair| pair.strip_prefix(name.strip_prefix("SLURM_")?));
            values.find_map(|rest| rest.strip_prefix('=')).map(String::from)
        })
    }

    #[test]
    fn cores_and_memory_are_those_of_the_task() {
        let cases = [
            ("CPUS_ON_NODE=4 MEM_PER_NODE=100", None, None),
            ("JOB_ID=1", None, None),
            ("JOB_ID=1 GTIDS=0 CPUS_ON_NODE=4 MEM_PER_NODE=100", Some(4), Some(100)),
            ("JOB_ID=1 CPUS_ON_NODE=4 MEM_PER_NODE=0", Some(4), None),
            ("JOB_ID=1 CPUS_ON_NODE=4 MEM_PER_CPU=100", Some(4), Some(400)),
            ("JOB_ID=1 CPUS_ON_NODE=4 MEM_PER_GPU=100 GPUS_ON_NODE=2", Some(4), Some(200)),
            ("JOB_ID=1 GTIDS=2,3 CPUS_ON_NODE=4 MEM_PER_NODE=100", Some(2), Some(50)),
            ("JOB_ID=1 GTIDS=2,3 CPUS_ON_NODE=4 MEM_PER_CPU=100", Some(2), Some(200)),
            ("JOB_ID=1 CPUS_ON_NODE=many MEM_PER_CPU=100", None, None),
        ];
        for (variables, cores, memory_mib) in cases {
            let memory_bytes = memory_mib.map(|mib: u64| mib << 20);
            assert_eq!(
                read(variables),
                Allocation { cores, memory_bytes, ..Allocation::default() },
                "{variables}"
            );
        }
        assert_eq!(read("JOB_ID=1 JOB_END_TIME=1800000000").end_wall_ms, Some(1_800_000_000_000));
    }
}
