//! HTTP with TLS: certificates that are good, foreign, expired and renewed, and a running cluster that gets them node by node.

use std::path::Path;

use tests::machines::can_run;
use tests::process::{program, without_settings};
use tests::{Cluster, Machines, Plan, eventually};

/// Makes the authorities `ca` and `foreign`, and defines `issue AUTHORITY DAYS NAMES`, which writes `cert.pem` and `key.pem`.
/// `$request` and `$signing` are further flags for its two steps. `dated FROM UNTIL` does the same for times that `date` reads.
const OPENSSL: &str = r#"
key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
for ca in ca foreign; do [ -e $ca.pem ] || openssl req -x509 $key -subj /CN=$ca -keyout $ca.key -out $ca.pem 2>/dev/null; done
issue() {
  openssl req $key $request -subj /CN=node -addext "subjectAltName=$3" -keyout key.pem 2>/dev/null |
    openssl x509 -req $signing -CA $1.pem -CAkey $1.key -days $2 -copy_extensions copy -out cert.pem 2>/dev/null
  chmod 644 key.pem
}
dated() {
  : > index; printf '[own]\ndatabase=index\nserial=serial\npolicy=any\ncopy_extensions=copy\n[any]\nCN=supplied\n' > ca.cnf
  openssl req $key -subj /CN=node -addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out request.pem 2>/dev/null
  openssl ca -batch -config ca.cnf -name own -cert ca.pem -keyfile ca.key -md sha256 -rand_serial -outdir . -in request.pem -out cert.pem \
    -startdate $(date -ud "$1" +%y%m%d%H%M%SZ) -enddate $(date -ud "$2" +%y%m%d%H%M%SZ) 2>/dev/null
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

#[test]
fn config_check_refuses_the_certificates_that_clients_refuse_and_names_the_cause() {
    let folder = tempfile::tempdir().expect("a folder");
    let check = |made: &str, flags: &str, succeeds: bool, text: &str| {
        let script = format!(
            "good() {{ issue ${{1:-ca}} 1 IP:127.0.0.1; }}; {made}; u config check --tls-cert cert.pem --tls-key key.pem {flags}"
        );
        let said = shell(folder.path(), &script);
        let first_line = said.1.lines().next().unwrap_or_default();
        assert!(said.0 == succeeds && first_line.contains(text), "{made}, {flags}: {said:?}");
    };
    let ca = "--ca-file ca.pem";
    let self_signed = "openssl req -x509 $key -subj /CN=node -keyout key.pem -out cert.pem 2>/dev/null";
    let middle = |days: i32| {
        format!(
            "openssl req $key -subj /CN=middle -addext basicConstraints=CA:TRUE -keyout middle.key 2>/dev/null |
             openssl x509 -req -CA ca.pem -CAkey ca.key -days {days} -copy_extensions copy -out middle.pem 2>/dev/null
             good middle; cat middle.pem >> cert.pem"
        )
    };
    for (made, why) in [
        ("dated '-2 days' '-1 day'", "\"CN=node\" expired on"),
        ("dated '1 day' '2 days'", "is not valid before"),
        (&middle(0), "\"CN=middle\" expired on"),
        ("request='-addext basicConstraints=CA:TRUE' good", "issue it with basicConstraints=CA:FALSE"),
        ("request='-addext extendedKeyUsage=clientAuth' good", "lacks serverAuth"),
        ("request='-addext 1.2.3.4=critical,ASN1:NULL' good", "marked as critical"),
        ("signing=-sha512 good", "unsupported algorithm"),
        ("signing=-sha1 good", "unsupported algorithm"),
        ("key=${key/256/521} good", "unsupported key"),
        (self_signed, "no subjectAltName"),
    ] {
        check(made, ca, false, why);
        check("true", "", false, why);
    }
    check("good foreign", ca, false, "its issuer is \"CN=foreign\"");
    check("good", "", true, "warning: no trusted authority");
    check("issue ca 1 DNS:a.example", ca, true, "warning: the certificate is not valid for 127.0.0.1");
    check("dated '-80 days' '10 days'", ca, true, "warning: the certificate \"CN=node\" expires on");
    for made in ["good", "signing=-sha384 good", &middle(1)] {
        check(made, ca, true, "the settings are good");
    }
    check(
        &format!("{self_signed} -addext subjectAltName=IP:127.0.0.1"),
        "--ca-file cert.pem",
        true,
        "are good",
    );
    check("true", "", true, "warning: no trusted authority");
}

#[tokio::test]
async fn log_status_and_metrics_announce_the_expiry_of_a_certificate_until_it_is_replaced() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    says(at, "dated '-80 days' '10 days'", true, "").await;
    let flags = [("tls-cert", "cert"), ("tls-key", "key"), ("ca-file", "ca")]
        .map(|(flag, file)| format!("--{flag}={}/{file}.pem", at.display()));
    let cluster = Cluster::start(flags.iter().fold(Plan::of(2), Plan::flag)).await;
    let mut web = cluster.client_web(&flags.each_ref().map(String::as_str));
    web.start();
    let (_, expiry) = shell(at, "date +%s -d \"$(openssl x509 -in cert.pem -noout -enddate | cut -d= -f2)\"");
    for url in [cluster.node(1).url(), web.url()] {
        let metric = format!("understudy_tls_certificate_expiry_timestamp_seconds {expiry}");
        says(at, &format!("curl -s {url}/metrics | grep tls"), true, &metric).await;
        says(at, &format!("curl -s {url}/logging | grep TLS"), true, "expires on").await;
    }
    let status = format!("u --server {} status", cluster.node(2).url());
    says(at, &status, true, "the certificate of master expires on").await;
    says(at, "request='-addext basicConstraints=CA:TRUE' issue ca 1 IP:127.0.0.1", true, "").await;
    says(at, &format!("{status} > said; ! grep certificate said"), true, "").await;
    let over_tls = format!("{} --ca-file ca.pem", status.replace("http:", "https:"));
    says(at, &over_tls, false, "it is marked as an authority (CA:TRUE)").await;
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
