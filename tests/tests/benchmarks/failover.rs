//! Measures how long users wait after the leader is killed, or its disk hangs (`scripts/measure/failover`).

use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use tests::client::{id, job};
use tests::loop_disk::can_run;
use tests::{Cluster, LoopDisk, Plan, eventually, understudy};

/// Ten times the intended limit, so that the test finds faults and not a busy machine.
const SLOWEST: Duration = Duration::from_secs(30);
/// Measurements of a hanging disk for each load. Each has a new cluster.
const FREEZES: usize = 5;
/// Size of the leader's disk, which no load fills. The image is a sparse file.
const DISK_MIB: u64 = 4_096;
/// A load has reached its full strength when the cluster has so many jobs.
const WARM_UP_JOBS: u64 = 3_000;

#[tokio::test]
async fn after_each_of_20_kills_of_the_leader_the_next_job_is_acknowledged() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let mut gaps = Vec::new();
    for _ in 0..20 {
        let leader = cluster.leader().await;
        let client = cluster.client_of(cluster.all().filter(|k| *k != leader));
        let killed = Instant::now();
        cluster.kill(leader);
        let job = client.submit(&job("echo", "next")).await;
        gaps.push(killed.elapsed());
        assert!(client.errors().is_empty(), "a live node answered with an error: {:?}", client.errors());
        assert_eq!(client.ended(id(&job)).await["state"], "succeeded");
        cluster.restart(leader);
        cluster.whole().await;
    }
    println!("leader killed 20 times, next job acknowledged: {}", summary(gaps.iter().copied()));
    assert!(gaps.iter().all(|gap| *gap < SLOWEST), "{gaps:?}");
}

#[tokio::test]
async fn a_leader_whose_disk_hangs_is_replaced_when_idle_and_under_load() {
    if !can_run() {
        return;
    }
    let small = Traffic { requests: 256, bytes: 100 };
    let large = Traffic { requests: 1_024, bytes: 10_240 };
    for traffic in [None, Some(small), Some(large)] {
        let mut times = Vec::new();
        for _ in 0..FREEZES {
            times.push(freeze_leader(traffic).await);
        }
        let load = match traffic {
            Some(Traffic { requests, bytes }) => format!("{requests} requests of {bytes} bytes at once"),
            None => "idle".to_string(),
        };
        println!("leader's disk frozen {FREEZES} times, {load}");
        println!("  a submission before:    {}", summary(times.iter().map(|time| time.before)));
        println!("  another node leads:     {}", summary(times.iter().map(|time| time.replaced)));
        println!("  it has accepted a job:  {}", summary(times.iter().map(|time| time.accepted)));
    }
}

/// Submissions without a pause, spread over all nodes.
#[derive(Clone, Copy)]
struct Traffic {
    /// Requests at once.
    requests: usize,
    /// Size of a payload.
    bytes: usize,
}

/// A running `bench http`. Dropping it kills the process.
struct Generator(Child);

impl Generator {
    fn start(cluster: &Cluster, traffic: Traffic) -> Self {
        let addresses: Vec<&str> = cluster.all().map(|k| cluster.node(k).address.as_str()).collect();
        let mut command = understudy();
        command.args(["bench", "http", "--works=submit", "--http=1.1", "--runs=1", "--run=60s"]);
        command.arg(format!("--at={}", addresses.join(",")));
        command.arg(format!("--outstanding={}", traffic.requests));
        command.arg(format!("--bytes={}", traffic.bytes));
        command.stdout(Stdio::null());
        Self(command.spawn().expect("the program starts"))
    }
}

impl Drop for Generator {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

struct FailoverTimes {
    /// How long a submission took while the disk worked.
    before: Duration,
    /// From the freeze until another node says that it leads.
    replaced: Duration,
    /// From the freeze until a job is acknowledged that was submitted to the new leader.
    accepted: Duration,
}

async fn freeze_leader(traffic: Option<Traffic>) -> FailoverTimes {
    let mut cluster = Cluster::laid_out(Plan::of(3));
    // Dropped before the cluster, because a process that waits for a frozen disk cannot be killed.
    let disk = LoopDisk::new(&cluster.folder().join("disk.img"), &cluster.node(1).data, DISK_MIB);
    cluster.all().for_each(|k| cluster.restart(k));
    cluster.whole().await;
    let mut generator = traffic.map(|traffic| Generator::start(&cluster, traffic));
    if generator.is_some() {
        warm_up(&cluster).await;
    }
    let client = cluster.client_of([2, 3]);
    let submitted = Instant::now();
    client.submit(&job("echo", "before")).await;
    let before = submitted.elapsed();
    assert_eq!(cluster.leader().await, 1, "the load alone has caused an election");

    disk.freeze();
    let frozen = Instant::now();
    // An idle leader notices nothing until it has to write. The other two disks suffice to accept this job.
    let first = tokio::spawn(async move { client.submit(&job("echo", "first")).await });
    let leader = next_leader(&cluster).await;
    let replaced = frozen.elapsed();
    cluster.client_of([leader]).submit(&job("echo", "next")).await;
    let accepted = frozen.elapsed();
    first.await.expect("the first job is acknowledged");
    if let Some(Generator(child)) = &mut generator
        && child.try_wait().expect("a child can be asked").is_some()
    {
        println!("warning: the load ended during a measurement, because one of its requests failed");
    }
    FailoverTimes { before, replaced, accepted }
}

async fn warm_up(cluster: &Cluster) {
    eventually("the load has begun", async || {
        let status = cluster.status(2).await?;
        let jobs: u64 = status["jobs"].as_object()?.values().filter_map(|count| count.as_u64()).sum();
        (jobs >= WARM_UP_JOBS).then_some(())
    })
    .await;
}

/// Waits until node 2 or 3 leads. Returns its number.
async fn next_leader(cluster: &Cluster) -> usize {
    eventually("another node leads", async || {
        for k in [2, 3] {
            if cluster.status(k).await?["role"] == "leader" {
                return Some(k);
            }
        }
        None
    })
    .await
}

fn summary(times: impl Iterator<Item = Duration>) -> String {
    let mut times: Vec<Duration> = times.collect();
    times.sort_unstable();
    let median = times[times.len() / 2].as_secs_f64();
    let maximum = times[times.len() - 1].as_secs_f64();
    format!("median {median:.2} s, maximum {maximum:.2} s")
}
