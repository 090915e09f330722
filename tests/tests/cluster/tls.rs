//! HTTP with TLS: certificates that are good, foreign, expired and renewed, and a running cluster that gets them node by node.

use std::path::Path;

use tests::machines::can_run;
use tests::process::{program, without_settings};
use tests::{Cluster, Machines, Plan, eventually};

/// Makes the authorities `ca` and `foreign`, and defines `issue AUTHORITY DAYS NAMES`, which writes `cert.pem` and `key.pem`.
const OPENSSL: &str = r#"
key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
for ca in ca foreign; do [ -e $ca.pem ] || openssl req -x509 $key -subj /CN=$ca -keyout $ca.key -out $ca.pem 2>/dev/null; done
issue() {
  openssl req $key -subj /CN=node -addext "subjectAltName=$3" -keyout key.pem 2>/dev/null |
    openssl x509 -req -CA $1.pem -CAkey $1.key -days $2 -copy_extensions copy -out cert.pem 2>/dev/null
  chmod 644 key.pem
}
"#;

/// Whether a script succeeds in this folder, and all that it prints. `u` is the program.
fn shell(folder: &Path, script: &str) -> (bool, String) {
    let mut bash = without_settings("bash");
    bash.args(["-ec", &format!("exec 2>&1; u() {{ \"$U\" \"$@\"; }}; {OPENSSL} {script}")]);
    let ended =
        bash.current_dir(folder).env("U", program()).env("no_proxy", "*").output().expect("bash runs");
    (ended.status.success(), String::from_utf8_lossy(&ended.stdout).into_owned())
}

async fn says(folder: &Path, script: &str, succeeds: bool, text: &str) {
    eventually(&format!("`{script}` says {text:?}"), async || {
        let said = shell(folder, script);
        println!("{script}: {said:?}");
        (said.0 == succeeds && said.1.contains(text)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_certificate_is_renewed_without_a_restart_and_an_expired_or_foreign_one_is_refused_with_its_cause()
{
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    says(at, "issue ca 1 IP:127.0.0.1", true, "").await;
    let flags = [("tls-cert", "cert"), ("tls-key", "key"), ("ca-file", "ca")]
        .map(|(flag, file)| format!("--{flag}={}/{file}.pem", at.display()));
    let cluster = Cluster::start(flags.iter().fold(Plan::of(3), Plan::flag)).await;
    let mut web = cluster.client_web(&flags.each_ref().map(String::as_str));
    web.words.iter_mut().for_each(|word| *word = word.replace("http://", "https://"));
    web.start();
    let (node, web) = (format!("https://{}", cluster.node(2).address), format!("https://{}", web.address));
    let run = format!("u --server {node} --ca-file ca.pem run echo hello");
    says(at, &run, true, "hello").await;
    says(at, &format!("u --server {web} --ca-file ca.pem nodes"), true, &node).await;
    says(at, &format!("echo echo 42 | curl -sNT - --cacert ca.pem {web}/run/sh"), true, "42").await;
    says(
        at,
        &format!("echo 'echo a; exit 3' | curl -sNT - --cacert ca.pem {web}/run/sh"),
        false,
        "a\n::exit 3 job",
    )
    .await;
    says(at, &format!("u --server {node} status"), false, "no trusted authority has signed it; --ca-file")
        .await;
    for (issued, why) in [
        ("foreign 1 IP:127.0.0.1", "no trusted authority"),
        ("ca 1 DNS:elsewhere.example", "not valid for name \"127.0.0.1\""),
        ("ca 0 IP:127.0.0.1", "it has expired"),
    ] {
        says(at, &format!("issue {issued}"), true, "").await;
        says(at, &run, false, why).await;
    }
    says(at, "issue ca 1 IP:127.0.0.1", true, "").await;
    says(at, &run, true, "hello").await;
    says(at, "cp foreign.key key.pem", true, "").await;
    let plain = cluster.node(2).url();
    says(
        at,
        &format!("curl -s {plain}/logging | tail -n 3"),
        true,
        "key.pem is not the key of the first certificate",
    )
    .await;
    assert!(shell(at, &run).0, "the certificate from before stays");
    let self_signed = "openssl req -x509 $key -subj /CN=node -addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out cert.pem";
    says(at, self_signed, true, "").await;
    says(at, &format!("u --server {node} --ca-file cert.pem run echo hello"), true, "hello").await;
    assert!(!shell(at, &run).0);
}

#[tokio::test]
async fn a_running_cluster_is_switched_to_tls_node_by_node() {
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(3);
    machines.start(3).await;
    let folder = machines.folder().to_path_buf();
    says(&folder, "issue ca 1 DNS:a.example,DNS:b.example,DNS:c.example", true, "").await;
    let at = folder.display();
    let files = format!(
        "tls_cert = \"{at}/cert.pem\"\ntls_key = \"{at}/key.pem\"\ntls_ca = \"{at}/ca.pem\"\ntls_optional = true"
    );
    for change in [format!("echo '{files}' >>"), "sed -i /tls_optional/d".to_string()] {
        for k in 0..3 {
            machines[k].must(&format!("{change} {at}/{}.etc/node.toml", machines[k].node.name));
            machines[k].stop();
            machines.start(3).await;
            // Each node takes a job, and reaches both others over HTTP.
            for other in 0..3 {
                assert_eq!(machines[other].must("understudy run echo hello"), "hello");
                eventually("it reaches the others", async || {
                    let verified = machines[other].shell("understudy status --verify");
                    (verified.status.success() && verified.out.lines().count() == 3).then_some(())
                })
                .await;
            }
        }
    }
    let plain = machines[0].shell("understudy --server http://b.example:3002 status").err;
    assert!(plain.contains("takes plain HTTP only from its own machine: use https://"), "{plain}");
    let run = format!("understudy --server https://b.example:3002 --ca-file {at}/ca.pem run echo hello");
    assert_eq!(machines[0].must(&run), "hello");
}
