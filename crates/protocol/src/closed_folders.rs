//! Working folders that the account of a node may not use: a header that no setting can give, and the advice that users get.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use text::quoted;

use crate::hung_folders::{is_within, variable};
use crate::workdir_id::FileSystem;
use crate::{JobSpec, Offer};

/// The level from which on nodes report the header.
pub const LEVEL: u16 = 5;
/// Each value says why one of the folders in [`crate::LACKS_FOLDER_HEADER`] is there.
pub const HEADER: &str = "understudy.closed-folders";
/// Between the parts of a value. No path has it.
const SEPARATOR: &str = "\0";
/// Longest path for which commands are given, and most parents that they name. The next advice names further ones.
const PATH_BYTES: usize = 1_024;
const MAX_PARENTS: usize = 16;
/// How the advice begins.
const BEGINNING: &str = "the node's account ";
/// The same if the account is the submitter's.
const OF_SUBMITTER: &str = "the job's account ";
/// The program of the commands.
const PROGRAM: &str = "setfacl";
/// The same for NFS 4, and the words around its commands. All contain [`PROGRAM`], which no path in a command does.
const NFS_PROGRAM: &str = "nfs4_setfacl";
const BEFORE_NFS: &str = "; on NFS 4, where setfacl is not supported, use `";
const AFTER_NFS: &str = "` (nfs4_setfacl is in the package nfs4-acl-tools)";

/// What an account may not do in a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Denied {
    /// No job can start there.
    Enter,
    /// Jobs that only read can run. Such a folder is not in the header.
    Write,
}

/// Why the account of a node cannot work in a folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClosedFolder {
    /// What is refused.
    pub denied: Denied,
    /// The number of the account.
    pub uid: u32,
    /// Its name. Empty if it has none.
    pub account: String,
    /// The working folder, with the links resolved that the node can see.
    pub real: String,
    /// The folder that refuses the account: `real`, or one above it.
    pub refuser: String,
    /// Whether the node knows that `real` is a home folder, or contains one.
    pub is_home: bool,
    /// Whether the node has `refuser` through NFS.
    pub is_nfs: bool,
    /// The three bits of the group in the mode of `refuser`. With an access control list they are its mask.
    pub group_bits: u8,
    /// The account is that of the job's submitter, and not the node's.
    pub is_of_submitter: bool,
}

impl ClosedFolder {
    /// How it stands in the header. `workdir` is the path that jobs name.
    #[must_use]
    pub fn value(&self, workdir: &str) -> String {
        // A home folder gets no commands, so one word is enough. 0.6.0 takes any other word for the empty one.
        let kind = match (self.is_home, self.is_nfs) {
            (true, _) => "home",
            (false, true) => "nfs",
            (false, false) => "",
        };
        let group_bits = self.group_bits.to_string();
        [workdir, &self.uid.to_string(), &self.account, &self.real, &self.refuser, kind, &group_bits]
            .join(SEPARATOR)
    }

    fn of_value(value: &str, workdir: &str) -> Option<Self> {
        let mut parts = value.strip_prefix(workdir)?.strip_prefix(SEPARATOR)?.split(SEPARATOR).peekable();
        Some(Self {
            denied: Denied::Enter,
            uid: parts.next()?.parse().ok()?,
            account: parts.next()?.into(),
            real: parts.next()?.into(),
            refuser: parts.next()?.into(),
            is_home: *parts.peek()? == "home",
            is_nfs: parts.next()? == "nfs",
            group_bits: parts.next()?.parse().ok()?,
            is_of_submitter: false,
        })
    }

    /// Names the account and the folder that refuses it.
    #[must_use]
    pub fn cause(&self) -> String {
        let Self { uid, account, refuser, .. } = self;
        let account =
            if account.is_empty() { format!("with uid {uid}") } else { format!("{account} (uid {uid})") };
        let verb = if self.denied == Denied::Enter { "enter" } else { "write to" };
        let beginning = if self.is_of_submitter { OF_SUBMITTER } else { BEGINNING };
        format!("{beginning}{account} may not {verb} {refuser}")
    }

    /// The cause, and what lets this job run.
    #[must_use]
    pub fn advice(&self, spec: &JobSpec) -> String {
        let cause = self.cause();
        if self.is_of_submitter {
            return cause;
        }
        if self.looks_like_home(spec) {
            return format!(
                "{cause}; work in a subfolder, because {} looks like a home folder, which other people's jobs should not get",
                self.real
            );
        }
        // Messages show a control character as an escape sequence, and the commands are found by the name of their program.
        if self.real.len() > PATH_BYTES || self.real.contains(char::is_control) || self.real.contains(PROGRAM)
        {
            return format!("{cause}; its owner must give the account access");
        }
        let advice = format!(
            "{cause}; the folder's owner can let it work there with `{}`, and other people's jobs then have that access too",
            self.commands().join("; ")
        );
        // Either machine may be the file server, and NFS 3 has setfacl, so both forms are given.
        let of_client = spec.bound_folder().map(|id| id.folder.file_system);
        if !self.is_nfs && of_client != Some(FileSystem::Shared) {
            return advice;
        }
        format!("{advice}{BEFORE_NFS}{}{AFTER_NFS}", self.nfs_commands().join("; "))
    }

    /// Accounts of a directory service are not in the node's `/etc/passwd`, so names count too.
    fn looks_like_home(&self, spec: &JobSpec) -> bool {
        let (parent, name) = self.real.rsplit_once('/').unwrap_or_default();
        let is_of_job = variable(spec, "HOME").is_some_and(|home| is_within(home, &self.real));
        self.is_home || is_of_job || parent == "/home" || name == "home" || name == spec.extensions.user
    }

    /// They name the account by its number, which also holds on a machine that shares the folder and lacks the name.
    fn commands(&self) -> Vec<String> {
        let Self { uid, real, refuser, .. } = self;
        let mut commands = Vec::new();
        // The folder comes first, because a waiting job starts as soon as the way to it is open. The node cannot see behind the
        // refuser, where `..` or a link may lead to a home folder: -P skips a link, and the next advice names its target.
        if !real.split('/').any(|name| name == "..") {
            // The default entries give both accounts what the other one creates.
            let entries = format!("u:{uid}:rwX,d:u:{uid}:rwX,d:u:$(id -u):rwX");
            commands.push(format!("{PROGRAM} -R -P -m {entries} {}", quoted(real)));
        }
        let parents = self.hidden_parents();
        if !parents.is_empty() {
            commands.push(format!("{PROGRAM} -m u:{uid}:x {}", parents.join(" ")));
        }
        if refuser != real {
            // Without a mask of its own, setfacl would revive entries that `chmod` has disabled.
            let mask = self.group_bits | 1;
            commands.push(format!("{PROGRAM} -m u:{uid}:x,m::{mask} {}", quoted(refuser)));
        }
        commands
    }

    /// The same rights as [`Self::commands`] give, in the same order.
    fn nfs_commands(&self) -> Vec<String> {
        let Self { uid, real, refuser, .. } = self;
        let mut commands = Vec::new();
        if !real.split('/').any(|name| name == "..") {
            // With -R, all files would become executable. The alias W would let the account change the list itself.
            let add = format!("-exec {NFS_PROGRAM} -a");
            let programs = format!("-type f -perm /111 {add} A::{uid}:rwaxtcy {{}} +");
            let files = format!("-type f {add} A::{uid}:rwatcy {{}} +");
            // A server may give the owner of a new file only what it inherits.
            let entries = format!("A:fd:{uid}:rwaDxtcy,A:fdi:$(id -u):rwaDxtcy,A:fdi:OWNER@:rwaDxtTcCy");
            let folders = format!("-type d {add} {entries} {{}} +");
            commands.push(format!("find {} -depth {programs} -o {files} -o {folders}", quoted(real)));
        }
        if refuser != real {
            let mut parents = self.hidden_parents();
            parents.push(quoted(refuser));
            commands.push(format!("{NFS_PROGRAM} -a A::{uid}:xtcy {}", parents.join(" ")));
        }
        commands
    }

    /// The folders between `refuser` and `real`, quoted.
    fn hidden_parents(&self) -> Vec<String> {
        let ends = self.real.match_indices('/').filter(|(end, _)| *end > self.refuser.len());
        ends.take(MAX_PARENTS).map(|(end, _)| quoted(&self.real[..end])).collect()
    }
}

impl Offer {
    /// Why the node has reported that it may not enter the job's `workdir`.
    #[must_use]
    pub fn closed_folder(&self, spec: &JobSpec) -> Option<ClosedFolder> {
        let workdir = spec.extensions.workdir.as_ref()?;
        let closed =
            self.lacks_for(spec, HEADER)?.iter().find_map(|value| ClosedFolder::of_value(value, workdir))?;
        Some(ClosedFolder { is_of_submitter: self.accounts_group().is_some(), ..closed })
    }
}

/// The end of a message, from a [`ClosedFolder::cause`] on.
#[must_use]
pub fn advice_in(message: &str) -> Option<&str> {
    message.find(BEGINNING).or_else(|| message.find(OF_SUBMITTER)).map(|start| &message[start..])
}

/// A message as lines for a terminal: first its words, then each command of a [`ClosedFolder::advice`].
#[must_use]
pub fn lines(message: &str) -> Vec<String> {
    let Some((before, rest)) = message.split_once(BEFORE_NFS) else { return setfacl_lines(message) };
    let Some((commands, after)) = rest.split_once(AFTER_NFS) else { return [message.into()].into() };
    let mut lines = setfacl_lines(&format!("{before}{after}"));
    lines.push("On NFS 4, use these instead. They need the package nfs4-acl-tools:".into());
    let commands = commands.replace(&format!("; {NFS_PROGRAM}"), &format!("\n{NFS_PROGRAM}"));
    lines.extend(commands.lines().map(|command| format!("  {command}")));
    lines
}

fn setfacl_lines(message: &str) -> Vec<String> {
    let start = message.find(&format!("`{PROGRAM} ")).filter(|_| message.contains(BEGINNING));
    let (Some(start), Some(end)) = (start, message.rfind("`, and other people's")) else {
        return [message.into()].into();
    };
    let Some(commands) = message.get(start + 1..end) else { return [message.into()].into() };
    let mut lines = Vec::from([format!("{}the commands below{}", &message[..start], &message[end + 1..])]);
    for command in commands.split(PROGRAM).skip(1) {
        lines.push(format!("  {PROGRAM}{}", command.trim_end_matches("; ")));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn closed(real: &str, refuser: &str) -> ClosedFolder {
        let (real, refuser) = (real.into(), refuser.into());
        ClosedFolder {
            denied: Denied::Enter,
            uid: 998,
            account: String::new(),
            real,
            refuser,
            is_home: false,
            is_nfs: false,
            group_bits: 4,
            is_of_submitter: false,
        }
    }

    fn job_of_anna(workdir: &str) -> JobSpec {
        let mut spec = crate::submit::defaults("sh");
        spec.extensions.user = "anna".into();
        spec.extensions.workdir = Some(workdir.into());
        spec.env.insert("HOME".into(), "/u/7/a123".into());
        spec
    }

    #[test]
    fn the_commands_give_only_x_on_parents_and_never_open_a_home_folder() {
        let open =
            |folder: &str| format!("  setfacl -R -P -m u:998:rwX,d:u:998:rwX,d:u:$(id -u):rwX {folder}");
        let pass = |folders: &str| format!("  setfacl -m u:998:x {folders}");
        let enter = || "  setfacl -m u:998:x,m::5 /home/bo".to_string();
        for (real, refuser, commands) in [
            ("/home/bo/a/b", "/home/bo", &[open("/home/bo/a/b"), pass("/home/bo/a"), enter()][..]),
            ("/srv/it's; `x`", "/srv/it's; `x`", &[open(r"'/srv/it'\''s; `x`'")]),
            ("/home/bo/a/..", "/home/bo", &[pass("/home/bo/a"), enter()]),
            ("/home/bo/a\nb", "/home/bo", &[]),
            ("/home/bo/a; setfacl b", "/home/bo", &[]),
            ("/home/bo", "/home/bo", &[]),
            ("/nfs/staff/anna", "/nfs/staff", &[]),
            ("/u/7/a123", "/u/7/a123", &[]),
            ("/u/7", "/u/7", &[]),
        ] {
            let printed = lines(&closed(real, refuser).advice(&job_of_anna(real)));
            assert!(
                printed[0].starts_with(&format!("the node's account with uid 998 may not enter {refuser};"))
            );
            assert_eq!(printed[1..], *commands, "{real}");
        }
    }

    #[test]
    fn a_folder_on_nfs_gets_commands_for_that_too() {
        let local = closed("/nfs/bo/a/b; `c`", "/nfs/bo");
        let job = job_of_anna(&local.real);
        let value = ClosedFolder { is_nfs: true, ..local.clone() }.value("/w");
        let reported = ClosedFolder::of_value(&value, "/w").unwrap();
        let printed = lines(&format!("{} [code]", reported.advice(&job)));
        assert_eq!(printed[..4], lines(&format!("{} [code]", local.advice(&job))));
        assert!(printed[4].starts_with("On NFS 4"));
        assert!(printed[5].starts_with("  find '/nfs/bo/a/b; `c`' -depth "));
        assert_eq!(printed[6..], ["  nfs4_setfacl -a A::998:xtcy /nfs/bo/a /nfs/bo"]);
        let upwards = ClosedFolder { real: "/nfs/bo/a/..".into(), ..reported };
        assert!(!upwards.advice(&job).contains("find"));
    }

    #[test]
    fn a_job_finds_only_the_report_on_its_own_folder() {
        let folder = ClosedFolder { account: "understudy".into(), is_home: true, ..closed("/a/b", "/a") };
        let mut offer = Offer::default();
        offer.headers.insert(HEADER.into(), [folder.value("/link/b")].into());
        assert_eq!(offer.closed_folder(&job_of_anna("/link")), None);
        assert_eq!(offer.closed_folder(&job_of_anna("/link/b")), Some(folder));
    }
}
