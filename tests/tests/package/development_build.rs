//! The development build gets into no package and no image by mistake.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use tests::source::root;

#[test]
fn a_development_build_is_neither_packaged_nor_put_into_an_image() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = folder.path().join("understudy");
    fs::write(&program, "#!/bin/sh\necho 'understudy 0.5.0 (development build)'\n").expect("a program");
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("its mode");
    for (script, flag) in [("scripts/package-deb", "--node"), ("scripts/image", "--program")] {
        let mut command = Command::new(root().join(script));
        command.env_remove("ALLOW_DEVELOPMENT_BUILD").arg(flag).arg(&program);
        let ended = command.output().expect("bash runs");
        let said = String::from_utf8_lossy(&ended.stderr);
        assert!(!ended.status.success() && said.contains("is a development build"), "{script}: {said}");
    }
}
