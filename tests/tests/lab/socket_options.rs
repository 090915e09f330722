//! The ports speak ZMTP by themselves. Peers must see what they see at a ROUTER socket of libzmq.

use tests::{Cluster, Lab, Plan};

#[tokio::test]
async fn socket_options_and_reconnects_work_as_with_a_router_of_libzmq() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let (lab, urls) = (Lab::new(), [cluster.clients_url(1), cluster.workers_url(1)]);
    lab.helper("socket_options.py", &[&urls[0], &urls[1]]).succeeds().await;
}
