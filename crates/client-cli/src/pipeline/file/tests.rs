use super::*;

fn parse(text: &str) -> Result<PipelineFile, String> {
    PipelineFile::parse(Path::new("p.yaml"), text).map_err(|failure| failure.message)
}

/// A file whose second step has these lines, from line 4 on.
fn with_step(lines: &str) -> String {
    format!("steps:\n  a: {{run: make, outputs: x}}\n  b:\n    {}\n", lines.replace('\n', "\n    "))
}

fn step(lines: &str) -> Value {
    parse(&with_step(lines)).unwrap().submission()["steps"][1].clone()
}

#[test]
fn the_file_in_the_help_is_a_valid_pipeline() {
    let submission = parse(crate::pipeline::EXAMPLE_FILE).unwrap().submission();
    let pipeline = protocol::submit::parse_pipeline(&submission, 0).unwrap();
    assert_eq!((pipeline.steps.len(), &submission["steps"][1]["needs"]), (2, &json!(["count"])));
}

#[test]
fn a_value_is_text_unless_its_key_needs_another_type() {
    let step = step(
        "run: true\nenv:\n  V: 1.10\n  C: no\n  N: null\n  E:\nargs: [007, ~]\ncache: yes\nnice: 3\nneeds: a\nretry: {not_exit_codes: 2}",
    );
    assert_eq!(step["env"], json!({"V": "1.10", "C": "no", "N": "null", "E": ""}));
    let others = ["payload", "args", "cache", "nice", "needs", "retry", "max_attempts"].map(|key| &step[key]);
    assert_eq!(json!(others), json!(["true", ["007", "~"], true, 3, ["a"], {"not_exit_codes": [2]}, null]));
}

#[test]
fn a_script_stops_at_its_first_failure_and_has_its_item_in_a_variable() {
    for (lines, payload) in [
        ("run: |\n  false\n  true", "set -e; false\ntrue\n"),
        ("run: |\n  #!/bin/bash\n  false; true", "#!/bin/bash\nset -e; false; true\n"),
        ("run: find -exec wc {} +", "find -exec wc {} +"),
        ("run: cp {} {/.}.out\neach: a:*", r#"cp "${EACH}" "${EACH_STEM}".out"#),
        ("run: d = {}; f(argv)\neach: a:*\nclass: python\nargs: '{}'", "d = {}; f(argv)"),
    ] {
        assert_eq!(step(lines)["payload"], payload);
    }
}

#[test]
fn braces_that_look_like_a_forgotten_item_get_a_warning() {
    for (lines, warnings) in [
        ("run: echo {} > out", 1),
        ("run: wc \"{/.}.txt\"", 1),
        ("run: x\nargs: '{}'", 1),
        ("run: x\neach: a:*\nstdin: load {}", 1),
        ("run: find . -exec wc {} +\n\n# note", 0),
        ("run:\n  ls |xargs -I{} wc {}", 0),
        ("run: >\n  awk '{} END {print NR}'\n  x", 0),
        ("run: echo '{}' '{\"a\":{}}'\nstdin: '{}'", 0),
        ("run: 'd = {}' # note\n\nclass: python", 0),
        ("run: echo ${#} {}\neach: a:*\nstdin: '[{}]'", 0),
    ] {
        let all = parse(&with_step(lines)).unwrap().warnings;
        assert_eq!(
            all.iter().filter(|one| one.code == WarningCode::Placeholder).count(),
            warnings,
            "{lines}"
        );
    }
}

/// A file with this text in a folder with three samples and a table.
fn beside_samples(text: &str) -> (tempfile::TempDir, PipelineFile) {
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("s")).unwrap();
    for name in ["s/a.csv", "s/b.csv", "s/b.out.csv", "-v", "table.tsv"] {
        std::fs::write(folder.path().join(name), name).unwrap();
    }
    let file = PipelineFile::parse(&folder.path().join("p.yaml"), text).unwrap();
    (folder, file)
}

#[tokio::test]
async fn local_files_are_items_and_those_among_the_inputs_go_to_all_jobs() {
    for (lines, each) in [
        ("each: s/?.csv", json!([{"file": "s/a.csv"}, {"file": "s/b.csv"}])),
        ("each: s/?.csv\ninputs: s/a.csv", json!(["s/a.csv", {"file": "s/b.csv"}])),
        ("each: s/*\nexclude: b.*", json!([{"file": "s/a.csv"}])),
        ("each: -*", json!([{"file": "-v"}])),
        ("each: -*\ninputs: .", json!(["./-v"])),
        ("each: [0.10, no, -1]", json!(["0.10", "no", "-1"])),
    ] {
        let (_folder, mut file) = beside_samples(&with_step(&format!("run: cat {{}}\n{lines}")));
        file.add_inputs(&mut Uploads::new(None)).await.unwrap();
        assert_eq!(file.as_stored().unwrap()["steps"][1]["each"], each, "{lines}");
    }
}

#[test]
fn only_a_file_of_the_new_form_gets_the_folders_of_its_outputs() {
    for (line, creates) in
        [("nice: 1", false), ("each: a:*", false), ("shell: sh", true), ("each: [x]", true)]
    {
        assert_eq!(
            step(&format!("run: x\noutputs: out/y\n{line}"))["create_folders"] == true,
            creates,
            "{line}"
        );
    }
    let file = parse("steps:\n  a: {run: x}\n  b: {run: y, shell: sh}\nshell: bash").unwrap().submission();
    assert_eq!(file["steps"][0]["payload"], "#!/usr/bin/env bash\nset -euo pipefail; x");
    assert_eq!(file["steps"][1]["payload"], "y");
}

#[test]
fn a_value_that_is_probably_not_meant_gets_a_warning() {
    for (lines, part) in [
        ("run: x\nmemory: 512", "write 512M"),
        ("run: x\nmemory: 512M", ""),
        ("run: x\noutputs: a, b", "the one name"),
        ("run: x\noutputs: 'a, b'", ""),
        ("run: x {input} ${output}", "{input} is not replaced"),
        ("run: x | y", "has a pipe"),
        ("run: x | y\nshell: sh", ""),
        ("run: x\neach: [s/a.csv, s/b.csv]", "s/a.csv is not sent"),
        ("run: x\neach: [s/a.csv, s/b.csv]\ninputs: s", ""),
        ("run: x\neach: s/*\ninputs: s\ncache: true", "has all items"),
        ("run: x\neach: s/*\noutputs: '{.}.out.csv'", "also matches s/b.out.csv"),
        ("run: x\neach: s/*\noutputs: '{}'", ""),
    ] {
        let details: String =
            beside_samples(&with_step(lines)).1.warnings.into_iter().map(|one| one.detail).collect();
        assert!(details.contains(part) && details.is_empty() == part.is_empty(), "{lines}: {details}");
    }
}

#[test]
fn a_tilde_is_the_home_folder() {
    assert_eq!(step("run: x\nworkdir: ~/data")["workdir"], json!(std::env::home_dir().unwrap().join("data")));
}

#[test]
fn final_steps_are_those_whose_outputs_no_step_gets() {
    for (link, expected) in [("needs: a", &["b"][..]), ("each: a:*", &["b"]), ("after: a", &["a", "b"])] {
        assert_eq!(
            parse(&with_step(&format!("run: x\noutputs: ./y\n{link}"))).unwrap().final_steps(),
            expected
        );
    }
}

#[test]
fn an_error_names_line_and_key() {
    let in_step = [
        ("run: x\nmemory: much", ":5: steps.b.memory: must be a size"),
        ("run: x\ninput: y", ":5: steps.b.input: is not a key of a step; did you mean"),
        ("run: x\nrun: y", ":5: steps.b.run: is given twice, first in line 4"),
        ("run: x\nneeds:\n- a\n- c", ":7: steps.b.needs[1]: "),
        ("run: x\ninputs: [absent]", ":5: steps.b.inputs[0]: absent: No such file"),
        ("run: x\ninputs: a, b", "write several as [a, b]"),
        ("run: x\nenv: {RATE: 0,19}", ":5: steps.b.env.19: has no value; between braces"),
        ("needs: a", ":3: steps.b.run: is required"),
        ("run: [x, y]", ":4: steps.b.run: must be a command"),
        ("run: sh -c 'wc {}'\neach: a:*", ":4: steps.b.run: {} would be code for sh"),
        ("run: open('{}')\neach: a:*\nclass: python", ":4: steps.b.run: {} is replaced only in shell"),
        ("run: echo a\n  echo b", ":4: steps.b.run: has several lines"),
        ("run:\n  'echo a\n  echo b'", ":4: steps.b.run: has several lines"),
        ("run: x\noutputs: '{}.out'", ":5: steps.b.outputs: {} stands for an item only"),
        ("run: x\nstdin: '{}'\neach: a:*", ":5: steps.b.stdin: {} is not replaced"),
        ("run: x > {#}.out\neach: a:*", ":4: steps.b.run: {#} is not replaced"),
        ("run: ! grep x y", ":4: a value that begins with ! needs quotes"),
        ("run: &>log echo hi", ":4: a value that begins with & needs quotes"),
        ("env:\n  X: &abc123\nrun: x", ":5: a value that begins with & needs quotes"),
        ("run: x\nargs: !!seq [a]", ":5: a value that begins with ! needs quotes"),
        ("shell: make all", ":4: steps.b.shell: must be bash or sh"),
        ("run: x\neach: absent/*.csv", ":5: steps.b.each: absent/*.csv matches no file"),
        ("run: x\neach: c:parts/*", ":5: steps.b.each: names the unknown step"),
        ("run: x\neach:\n- a\n- a", ":7: steps.b.each[1]: \"a\" is listed twice"),
        ("run: x\noutputs: [*.txt]", "put a value in quotes"),
        ("run: x\noutputs: [{}.txt]", "put a value in quotes"),
    ];
    let many: String = (0..100_000).map(|number| format!("  s{number}: {{run: x}}\n")).collect();
    let many = format!("steps:\n{many}");
    let whole = [
        (many.as_str(), ":1: steps: has 100000 steps, the limit is 100"),
        ("", "p.yaml: steps: must have steps"),
        ("steps:\n- run: x", ":1: steps: must have steps"),
        ("cron: 61 * * * *", ":1: cron: "),
        ("\ncorn: x", ":2: corn: is not a key"),
        ("steps:\n\ta: {run: x}", "not tabs"),
        ("steps:\n  a:\n    run: x\n\tnice: 1", "not tabs"),
        ("steps:\n  a: {run: x}\n  a: {run: y}", ":3: steps.a: is given twice"),
        ("steps:\n  a: {run: cut -f1,2 x}", "a comma needs quotes"),
        ("steps:\n  a: {run: x}\n---\nname: b", ":4: a second document"),
    ];
    let all = in_step
        .map(|(lines, part)| (with_step(lines), part))
        .into_iter()
        .chain(whole.map(|(text, part)| (text.to_string(), part)));
    let messages = all.map(|(text, part)| (parse(&text).err().unwrap_or_default(), part));
    assert_eq!(messages.filter(|(message, part)| !message.contains(part)).collect::<Vec<_>>(), []);
}

#[test]
fn a_file_is_read_as_editors_of_windows_save_it() {
    let (folder, text) = (tempfile::tempdir().unwrap(), with_step("run: |\n  echo ñ\n  make"));
    let (path, saved) = (folder.path().join("p.yaml"), format!("\u{feff}{}", text.replace('\n', "\r\n")));
    for bytes in [saved.encode_utf16().flat_map(u16::to_le_bytes).collect(), saved.into_bytes()] {
        std::fs::write(&path, bytes).unwrap();
        assert_eq!(PipelineFile::read(&path).unwrap().submission(), parse(&text).unwrap().submission());
    }
}

#[test]
fn a_step_has_its_own_packages_or_those_of_the_file() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("r.txt"), "-i https://ann:${TOKEN}@host\na==1.10").unwrap();
    std::fs::write(folder.path().join("x.py"), "# /// script\n# dependencies = ['c']\n# ///\n").unwrap();
    let parse = |text: &str| {
        PipelineFile::parse(&folder.path().join("p.yaml"), text).map_err(|failure| failure.message)
    };
    let file = parse(
        "packages: r.txt\nsteps:\n  a: {run: python x.py, each: [1]}\n  b: {run: x, packages: [b>=2]}\n  c: {run: x, packages: x.py}\n  \
         d: {class: echo}\n  e: {run: python x.py, packages: null}\n",
    )
    .unwrap();
    let packages: Vec<_> = file.steps().iter().map(|step| step.fields.get("packages")).collect();
    assert_eq!(
        json!(packages),
        json!(["--index-url https://ann:${TOKEN}@host\na==1.10\n", ["b>=2"], "c\n", null, null])
    );
    let warnings: Vec<_> = file.warnings.iter().map(|warning| (warning.code, &*warning.field)).collect();
    assert_eq!(warnings, [(WarningCode::PackagesIgnored, "steps[4].run")]);

    let said = parse("steps:\n  a: {run: x}\n  b: {run: x}\npackages: [a, -e .]").err().unwrap();
    assert!(said.contains("p.yaml:4: packages: line 2, `-e .`") && said.lines().count() == 1, "{said}");
    std::fs::write(folder.path().join("r.txt"), "a".repeat(JSON_BODY_BYTES / 3)).unwrap();
    let said = parse("packages: r.txt\nsteps: {a: {run: x}, b: {run: x}, c: {run: x}}").err().unwrap();
    assert!(said.contains("--no-hashes"), "{said}");
}

#[test]
fn a_step_with_the_extra_index_of_a_script_has_the_order_of_uv_unless_it_names_another() {
    let folder = tempfile::tempdir().unwrap();
    let script = "# /// script\n# tool.uv.extra-index-url = ['https://host']\n# ///\n";
    std::fs::write(folder.path().join("x.py"), script).unwrap();
    let text = "packages: x.py\nsteps: {a: {run: x}, b: {run: x, env: {UV_INDEX_STRATEGY: own}}}";
    let file = PipelineFile::parse(&folder.path().join("p.yaml"), text).unwrap();
    let orders: Vec<_> = file.steps().iter().map(|step| &step.fields["env"]["UV_INDEX_STRATEGY"]).collect();
    assert_eq!(orders, ["first-index", "own"]);
}
