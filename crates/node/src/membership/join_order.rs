//! Members are numbered in the order in which they join. New nodes that start together and are all named in `--join` therefore join in
//! the order of that list, so that `Container 2` in log lines is the second name in it.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::ClusterInfo;

/// A node waits for at most so many from the beginning of the list, so that a large cluster does not start one by one.
const ORDERED_NODES: usize = 8;
/// How long it waits for the next of them. One that is not started holds nobody up for longer.
const PATIENCE: Duration = Duration::from_secs(3);
/// Pause between two requests.
const PAUSE: Duration = Duration::from_millis(25);

/// Waits until the nodes before the address `own` in `join` are members. Returns what `fetch` has said of the cluster last.
pub(super) async fn wait_for_turn(
    join: &[String],
    own: &str,
    mut info: ClusterInfo,
    fetch: impl AsyncFn() -> Option<ClusterInfo>,
) -> ClusterInfo {
    let before = &join[..join.iter().position(|address| address == own).unwrap_or(0).min(ORDERED_NODES)];
    let (mut missing, mut deadline) = (usize::MAX, Instant::now());
    loop {
        let is_member = |address: &&String| info.members.iter().any(|member| member.http == **address);
        let left = before.len() - before.iter().filter(is_member).count();
        if left < missing {
            (missing, deadline) = (left, Instant::now() + PATIENCE);
        }
        if left == 0 || Instant::now() >= deadline {
            return info;
        }
        sleep(PAUSE).await;
        info = fetch().await.unwrap_or(info);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::MemberInfo;

    /// Seconds until `own` has its turn, if `a` is a member and the others join one after another, every two seconds.
    async fn turn_of(own: &str, joining: &[&str]) -> u64 {
        let began = Instant::now();
        let member = |http: &&str| {
            let (id, name, link, broker) = Default::default();
            MemberInfo { id, boot: 1, name, http: http.to_string(), link, broker }
        };
        let info = || {
            let joined = joining.iter().take(began.elapsed().as_secs() as usize / 2);
            let (cluster, founder, former, moved) = Default::default();
            ClusterInfo {
                cluster,
                founder,
                members: ["a"].iter().chain(joined).map(member).collect(),
                former,
                moved,
            }
        };
        wait_for_turn(&["a", "b", "c", "d"].map(String::from), own, info(), async || Some(info())).await;
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_joins_after_those_before_it_in_the_list_unless_they_do_not_come() {
        assert_eq!(turn_of("b", &[]).await, 0);
        assert_eq!(turn_of("not listed", &[]).await, 0);
        assert_eq!(turn_of("d", &["b", "c"]).await, 4);
        assert_eq!(turn_of("d", &["b"]).await, 2 + PATIENCE.as_secs());
    }
}
