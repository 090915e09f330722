use std::fs;

use api_types::to_json;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;

fn folder_with(files: &[(&str, &str)]) -> TempDir {
    let folder = TempDir::new().unwrap();
    for (name, text) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    folder
}

/// The field for the first of these files, or the errors without the folder.
fn field(files: &[(&str, &str)]) -> Result<Value, String> {
    let folder = folder_with(files);
    let packages = read(&folder.path().join(files[0].0));
    let prefix = format!("{}/", folder.path().display());
    packages.map(|file| to_json(&file.packages)).map_err(|errors| errors.join("\n").replace(&prefix, ""))
}

fn script_with(block: &str) -> String {
    let lines: String = block.lines().map(|line| format!("# {line}\n")).collect();
    format!("# /// script\n{lines}# ///\nprint(1)\n")
}

#[test]
fn what_powershell_writes_is_read() {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("requirements.txt");
    let bytes: Vec<u8> = "\u{feff}a==1\r\nb==2\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(&path, bytes).unwrap();
    assert_eq!(read(&path).unwrap().packages, Packages::Text("a==1\nb==2\n".into()));
}

#[test]
fn other_files_are_read_in_once_and_errors_name_their_file_and_line() {
    let top = ("r.txt", "-r sub/one.txt\n--requirement='sub/t w o.txt'\nc");
    let one = ("sub/one.txt", "a\n-r t w o.txt");
    assert_eq!(field(&[top, one, ("sub/t w o.txt", "b")]), Ok(json!("a\nb\nc\n")));
    for (text, error) in [
        ("b\n-e .", "sub/t w o.txt: line 2, `-e .`, is an editable install"),
        ("-r ../r.txt", "sub/t w o.txt: line 1, sub/../r.txt: includes itself"),
        ("-r none.txt", "sub/t w o.txt: line 1, sub/none.txt: there is no such file"),
        ("-r https://s3cret@host/r.txt", "sub/t w o.txt: line 1, sub/https://****@host/r.txt: is an address"),
    ] {
        let said = field(&[top, one, ("sub/t w o.txt", text)]).unwrap_err();
        assert!(said.starts_with(error), "{said}");
    }
}

#[test]
fn too_many_files_and_too_long_requirements_are_refused() {
    let chain: Vec<(String, String)> =
        (0..=MAX_FILES).map(|n| (format!("{n}.txt"), format!("-r {}.txt", n + 1))).collect();
    let chain: Vec<(&str, &str)> = chain.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    assert!(field(&chain).unwrap_err().contains("one file too many"));
    let half = "a".repeat(PACKAGES_BYTES / 2);
    let said = field(&[("r.txt", &format!("{half}\n-r s.txt")), ("s.txt", &half)]).unwrap_err();
    assert!(said.contains("--no-hashes"), "{said}");
}

#[test]
fn the_block_of_a_script_becomes_requirements() {
    let block = "requires-python = '>=3.11'\ndependencies = [\n 'a==1', # ours\n \"b; os_name == 'nt'\",\n]\n\
        [tool.uv]\nno-index = true\nfind-links = ['/srv/wheels']\n[tool.ruff]\nline-length = 1";
    let requirements = "a==1\nb; os_name == 'nt'\n--find-links /srv/wheels\n--no-index\n";
    assert_eq!(
        field(&[("fit", &script_with(block))]),
        Ok(json!({"requirements": requirements, "python": ">=3.11"}))
    );
}

#[test]
fn an_extra_index_has_the_order_of_uv_only_in_a_script() {
    let script = script_with("[tool.uv]\nextra-index-url = ['https://host']");
    let folder = folder_with(&[
        ("x.py", &script),
        ("plain.py", &script_with("")),
        ("r.txt", "--extra-index-url https://host"),
    ]);
    let env = |name| read(&folder.path().join(name)).unwrap().env;
    assert_eq!(env("x.py")["UV_INDEX_STRATEGY"], "first-index");
    assert!(env("plain.py").is_empty() && env("r.txt").is_empty());
}

#[test]
fn what_a_block_asks_for_is_never_ignored() {
    for (block, error) in [
        (
            "dependencies = []\n[tool.uv]\nexclude-newer = '2026-01-01'",
            "line 4, tool.uv.exclude-newer is not supported",
        ),
        ("[[tool.uv.index]]\nurl = 'https://host'", "line 2, tool.uv.index is not supported"),
        (
            "[tool.uv]\nfind-links = ['wheels']",
            "line 3, `--find-links wheels`, names a folder of your machine",
        ),
        ("dependecies = ['a']", "line 2, dependecies is not a key"),
        ("dependencies = 'a'", "line 2, dependencies must be a list"),
        ("dependencies = [\n'-r /etc/passwd']", "line 3, `-r /etc/passwd`, is not a requirement"),
        ("dependencies = [\"a\\n--pre\"]", "control character"),
        ("dependencies = []\nx = https://s3cret@host", "line 3 is not valid TOML"),
    ] {
        let said = field(&[("x.py", &script_with(block))]).unwrap_err();
        assert!(said.contains(error) && !said.contains("s3cret"), "{said}");
    }
    assert!(field(&[("x.py", &script_with("").repeat(2))]).unwrap_err().contains("second block"));
}

#[test]
fn other_kinds_of_files_get_advice() {
    for (name, text, advice) in [
        ("pyproject.toml", "[project]", "uv export --no-emit-project --emit-index-url --emit-find-links"),
        ("x.py", &script_with("[[tool.uv.index]]"), "x.py --emit-index-url --emit-find-links"),
        ("uv.lock", "version = 1", "uv export --no-emit-project"),
        ("environment.yml", "name: lab", "pip list --format=freeze"),
        ("x.py", "import a", "uv add --script x.py"),
        ("x.py", "# /// script\n# dependencies = ['a']\n", "end with exactly"),
    ] {
        let said = field(&[(name, text)]).unwrap_err();
        assert!(said.contains(advice), "{said}");
    }
    assert!(read(Path::new("numpy>=2")).unwrap_err()[0].contains("echo 'numpy>=2' >> requirements.txt"));
}

#[test]
fn a_local_script_is_ignored_only_if_python_itself_runs_it() {
    let script = script_with("dependencies = ['a']");
    let (by_python, by_uv) =
        (format!("#!/usr/bin/env python3\n{script}"), format!("#!/usr/bin/env -S uv run\n{script}"));
    let folder = folder_with(&[("x.py", &by_python), ("u.py", &by_uv), ("plain.py", "print(1)")]);
    for (commands, found) in [
        ("python x.py", Some("x.py")),
        ("set -e; A=1 /usr/bin/python3.12 -u -W ignore 'u.py' 1 > out", Some("u.py")),
        ("./x.py", Some("./x.py")),
        ("./u.py", None),
        ("uv run x.py && uv run python x.py", None),
        ("python -m black x.py", None),
        ("python plain.py x.py | wc x.py", None),
    ] {
        assert_eq!(ignored::in_shell_script(commands, folder.path()), found, "{commands}");
    }
}
