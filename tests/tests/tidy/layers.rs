//! Which module of a package may import which.

use std::collections::{BTreeMap, BTreeSet};

use tests::source;

use crate::rules::{folder, none_of, package_files, read, shown};

#[test]
fn no_layer_of_the_executor_imports_one_above_it() {
    check_layers("executor", &["lib", "executor", "runner", "supervisor", "plan", "output", "os"]);
}

#[test]
fn no_layer_of_the_command_line_imports_one_above_it() {
    let layers =
        ["lib", "commands", "pipeline", "results", "submission", "selection", "requests", "terminal"];
    check_layers("client-cli", &layers);
}

fn check_layers(package: &str, layers: &[&str]) {
    let top = folder(package).join("src");
    let mut faults = Vec::new();
    for file in package_files(package) {
        let module = file.strip_prefix(&top).unwrap().with_extension("");
        if module.iter().any(|name| name == "tests") {
            continue;
        }
        let own = layers.iter().position(|layer| module.starts_with(layer)).expect("a file in no layer");
        let to_root = "super::".repeat(module.iter().count());
        let code = source::code_without_tests(&read(&file)).replace(&to_root, "crate::");
        // The crate's root exports names of all layers, so a path must name its layer.
        for path in code.split("crate::").skip(1) {
            let first = path.split([':', ';']).next().unwrap();
            if !layers[own..].contains(&first) {
                faults.push(format!("{}: crate::{}", shown(&file), path.lines().next().unwrap()));
            }
        }
    }
    none_of(faults);
}

/// A command is a module in `commands`, or in one of the folders there. Its own files count as a part of it.
#[test]
fn the_commands_import_each_other_in_no_cycle() {
    let top = folder("client-cli").join("src");
    let mut imports = BTreeMap::<String, BTreeSet<String>>::new();
    for file in package_files("client-cli") {
        let module = file.strip_prefix(&top).unwrap().with_extension("");
        let module: Vec<&str> = module.iter().map(|name| name.to_str().unwrap()).collect();
        let Some(own) = module.strip_prefix(&["commands"]) else { continue };
        for path in source::paths(&source::code_without_tests(&read(&file)), &module) {
            let path: Vec<&str> = path.split("::").collect();
            let Some(other) = path.strip_prefix(&["commands"]) else { continue };
            // The import joins the two modules at which the paths part.
            let parting = own.iter().zip(other).position(|(own, other)| own != other);
            if let Some(depth @ ..=1) = parting {
                imports.entry(own[..=depth].join("::")).or_default().insert(other[..=depth].join("::"));
            }
        }
    }
    assert!(imports["jobs::exec"].contains("jobs::run"), "{imports:?}");
    // What imports none of the remaining modules is in no cycle.
    while let Some(free) = imports
        .keys()
        .find(|module| !imports[*module].iter().any(|other| imports.contains_key(other)))
        .cloned()
    {
        imports.remove(&free);
    }
    none_of(imports.iter().map(|(module, others)| format!("{module} imports {others:?}")).collect());
}
