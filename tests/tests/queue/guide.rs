//! The commands of docs/amqp.md, with the ports of this test in place of the usual ones.

use tests::manual::{Terminal, blocks};
use tests::ports::Ports;
use tests::process::program;
use tests::rabbitmq::RabbitMq;
use tests::source::root;

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_guide_make_a_job_of_a_message() {
    let rabbit = RabbitMq::start().await;
    let ports = Ports::take();
    let folder = tempfile::tempdir().expect("a folder");
    let guide = std::fs::read_to_string(root().join("docs/amqp.md")).expect("the guide");
    let address = format!("127.0.0.1:{}", ports.http(1));
    let master = format!("\"$U\" master --listen={address} {}", ports.flags(1).join(" "));
    let bridge = format!("\"$U\" bridge amqp --server={address} --url={}", rabbit.url());
    let commands = blocks(&guide)[0].text.replace("amqp://localhost", &rabbit.url());
    let commands = commands.replace("understudy master", &master).replace("understudy bridge amqp", &bridge);
    let page = format!(
        "```sh\n{commands}\
         until \"$U\" --server={address} jobs --class myaction | grep -q succeeded; do sleep 0.2; done\n\
         \"$U\" --server={address} output --class myaction; kill $(jobs -p); wait # prints 9\n```\n"
    );
    let terminal = Terminal {
        folder: folder.path().to_path_buf(),
        environment: vec![("U".into(), program().display().to_string())],
        patience: tests::wait::PATIENCE,
    };
    terminal.type_page(&page).unwrap_or_else(|fault| panic!("docs/amqp.md, {fault}"));
}
