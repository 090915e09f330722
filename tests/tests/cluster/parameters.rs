//! A table of parameters goes in, and results come out as a table or as files.

use tempfile::TempDir;
use tests::process::program;
use tests::shell::Bash;
use tests::{Cluster, Plan, needs};

/// A shell in a folder of its own, beside a cluster.
pub(crate) struct Shell {
    pub(crate) cluster: Cluster,
    folder: TempDir,
}

impl Shell {
    async fn start() -> Self {
        Self::beside(Plan::of(1)).await
    }

    pub(crate) async fn beside(plan: Plan) -> Self {
        Self { cluster: Cluster::start(plan).await, folder: tempfile::tempdir().expect("a folder") }
    }

    pub(crate) fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        std::fs::write(self.folder.path().join(name), bytes).expect("a file");
    }

    fn bash(&self) -> Bash<'_> {
        Bash { program: program(), server: self.cluster.node(1).url(), folder: self.folder.path() }
    }

    /// Exit code, standard output and standard error of a script in which `u` is the program.
    pub(crate) fn run(&self, script: &str) -> (Option<i32>, String, String) {
        let ended = self.bash().run(script);
        (ended.status.code(), ended.out, ended.err)
    }

    pub(crate) fn printed(&self, script: &str) -> String {
        self.bash().printed(script)
    }

    pub(crate) fn fails(&self, script: &str, code: i32, message: &str) {
        let (exit, _, err) = self.run(script);
        assert!(exit == Some(code) && err.contains(message), "{script}: {exit:?} {err}");
    }
}

#[tokio::test]
async fn a_table_as_excel_saves_it_comes_back_with_the_results_beside_its_rows() {
    let shell = Shell::start().await;
    let table = "\u{feff}sep=;\r\nname;Größe in m;n\r\n\"O'Neil; $(touch ran)\";1,5;3\r\n;;\r\n=1+1;2;0\r\n;-0,5;1\r\n";
    shell.write("my runs.csv", table.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>());
    let script = "test {n} != 0 || test -e mended || exit 7; printf %s/ {name} {Größe in m} $(({n} * 2))";
    shell.printed(&format!(
        "u submit sh '{script}' --each 'my runs.csv' --header --decimal-point --here --name sweep --max-attempts 1"
    ));
    let rows =
        |selection: &str| shell.printed(&format!("u output {selection} --csv --follow | cut -d, -f1-6"));
    let expected = |second: &str| {
        format!(
            "name,Größe in m,n,output,state,exit_code\n\
             \"O'Neil; $(touch ran)\",1.5,3,\"O'Neil; $(touch ran)/1.5/6/\",succeeded,0\n\
             '=1+1,2,0,{second}\n\
             ,-0.5,1,/-0.5/2/,succeeded,0\n"
        )
    };
    assert_eq!(rows("latest"), expected(",failed,7"));
    // A retry takes the place of its first run.
    shell.printed("touch mended; u retry --label n=0 --state failed");
    assert_eq!(rows("--name sweep"), expected("'=1+1/2/0/,succeeded,0"));
    assert!(!shell.folder.path().join("ran").exists());
    assert_eq!(
        shell.printed("u output --label 'Größe in m=2' --state succeeded --files out; ls out"),
        "0002.out\n"
    );

    shell.write("short.csv", "a,b\n1,2\n3\n");
    shell.fails(
        "u submit sh 'echo {a}' --each short.csv --header --name none",
        2,
        "short.csv: line 3 has only 1",
    );
    shell.fails(
        "u submit sh 'echo {Name}' --each 'my runs.csv' --header --name none",
        2,
        "did you mean {name}?",
    );
    shell.fails("u output --name none --csv", 1, "no job matches");
    shell.fails("u output 01ARZ3NDEKTSV4RRFFQ69G5FAV --csv", 1, "job");
}

#[tokio::test]
async fn a_grid_is_the_table_of_its_combinations_in_the_order_of_gnu_parallel() {
    let shell = Shell::start().await;
    let grid = r#"--grid 'f=b.in,a.in' --grid n=08..10 --grid 'v="x,y",$(z)'"#;
    shell.printed(r#"touch a.in b.in; printf '%s\n' f,n,v {b,a}.in,{08..10},{'"x,y"','$(z)'} > runs.csv"#);
    for job in [
        "--key 1 --name grid sh 'echo {f} {n} {v}'",
        "--key 2 --chunk 5 --replace @ --replace-parts --input @f@ -- echo @f.@ @#@",
    ] {
        // A key is refused for a request that differs.
        let batch = |items: &str| shell.printed(&format!("u submit --print-batch {items} {job}"));
        assert_eq!(batch(grid), batch("--each runs.csv --header"));
    }
    if needs::installed("parallel") {
        let parallel =
            "HOME=$PWD parallel --will-cite --keep-order echo ::: b.in a.in ::: {08..10} ::: x,y '$(z)'";
        assert_eq!(shell.printed("u output --batch grid --follow"), shell.printed(parallel));
    }
    for flag in ["--each runs.csv", "--header", "--decimal-point", "--null"] {
        shell.fails(&format!("u submit --grid n=1 {flag} -- true"), 2, "cannot be used with");
    }
    shell.fails("u submit --chunk 2 -- true", 2, "--grid");
}

#[tokio::test]
async fn cells_and_names_with_line_breaks_are_arguments() {
    let shell = Shell::start().await;
    shell.write("runs.tsv", "a\tb\r\"x\ny\"\t5000\r");
    shell.write("show.py", "import sys\nprint(sys.argv[1:], 'x' * int(sys.argv[2]))\n");
    let table = shell.printed(
        "u submit python --script show.py --each runs.tsv --header >&2; u wait latest >&2; u output latest --csv --separator tab",
    );
    // Lists leave out an output of this length.
    let row = format!("\n\"x\ny\"\t5000\t\"['x\\ny', '5000'] {}\"\tsucceeded\t0\t", "x".repeat(5000));
    assert!(table.contains(&row), "{table}");
    let names =
        "printf 'two\\nlines' | u submit sh 'printf [%s] {}' --each - --null >&2; u output latest --follow";
    assert_eq!(shell.printed(names), "[two\nlines]");
}

#[tokio::test]
async fn the_files_of_a_batch_are_collected_and_none_replaces_a_different_one() {
    let shell = Shell::start().await;
    shell.write("list", "a b\nü\n");
    shell.printed(
        r#"u submit sh 'mkdir d; printf "\377%s" {} > d/{}.bin; echo same > both' --output 'd/{}.bin' --output both --each list"#,
    );
    let collect = "u output latest --files 'my results' --follow; find my* -type f | sort";
    let all = "my results/both\nmy results/d/a b.bin\nmy results/d/ü.bin\n";
    assert_eq!([shell.printed(collect), shell.printed(collect)], [all, all]);
    assert_eq!(std::fs::read(shell.folder.path().join("my results/d/a b.bin")).expect("a file"), b"\xffa b");

    shell.printed(
        "u submit sh 'echo {} > both' --output both --each list --name differ; u wait --name differ",
    );
    shell.fails("u output latest --files 'my results' --follow", 1, "--overwrite");
    assert_eq!(shell.printed("cat my*/both"), "same\n");
    shell.fails("u output latest --files 'my results' --follow --overwrite", 1, "--by-job");
    assert_eq!(shell.printed("cat my*/both"), "a b\n");
    let by_job = shell.printed("u output --batch differ --files each --by-job; grep -r . each | sort");
    assert_eq!(by_job, "each/0001/both:a b\neach/0002/both:ü\n");

    assert_eq!(
        shell.printed("u output $(u submit sh 'echo 1 > f' --output f) --files one --follow; cat one/f"),
        "1\n"
    );
    shell.printed("u submit sh 'test {} = ü && echo fine' --each list --max-attempts 1");
    shell.fails("u output latest --files some --follow", 3, "1 job that did not succeed");
    assert_eq!(shell.printed("grep -r . some"), "some/0002.out:fine\n");
    shell.fails("u output $(u submit sh true --in 1h) --files later", 1, "--follow waits");
}

#[tokio::test]
async fn a_changed_command_gets_the_cells_and_a_file_keeps_its_braces() {
    let shell = Shell::start().await;
    shell.write("fit", "echo '{m}' \"$1\"");
    for (change, printed) in [("-- echo {m}", "a\nb; c\n"), ("--script fit -- {m}", "{m} a\n{m} b; c\n")] {
        shell.printed("u submit --grid 'm=a,b; c' --name fit -- false {m}; u wait --batch fit || true");
        let (code, _, said) = shell.run(&format!("u batch retry fit {change}"));
        assert_eq!((code, said.as_str()), (Some(0), ""));
        assert_eq!(shell.printed("u output --batch fit --follow"), printed);
    }
}
