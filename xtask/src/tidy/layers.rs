//! The rule that the modules of each folder in [`STACKS`] are layers (ARCHITECTURE.md). Outside tests:
//!
//! 1. Every module is listed, and names only itself and the modules before it.
//! 2. A type's inherent `impl` blocks are in the module that declares it.
//! 3. A layer's type has no field that other modules see, and at most [`METHODS_MAX`] methods.
//!    Otherwise one large module would pass.

use std::collections::BTreeMap;

use super::code::code_only;
use super::{Finding, Tree};

const THIS_FILE: &str = "xtask/src/tidy/layers.rs";
const METHODS_MAX: usize = 80;

/// A folder whose modules are layers.
struct Stack {
    folder: &'static str,
    /// The folder's own path within its crate.
    path: &'static [&'static str],
    /// From the bottom to the top. A module's name may be followed by its layers' types, as in
    /// `module:Type`. The folder's own file, `lib.rs` or `mod.rs`, stands above all as `.`.
    modules: &'static str,
}

const STACKS: &[Stack] = &[
    Stack {
        folder: "core/pages/src/",
        path: &[],
        modules: "state fields replica read_graph placement reconcile shard root raft_types store
            log raft import repair:Supervisor host:PagesHost recovery service drivers .",
    },
    Stack {
        folder: "core/proxy/src/",
        path: &[],
        modules: "error timeouts pieces place blob codecs unit metrics qos stalls gate
            cipher:HeldKeys operation container:Containers transport:Transport lease:DiskLease
            placement:Placer recovery:Recovery cache:DiskCache fence:Fences pacing:Pacing
            dedup:Dedup read:MapReader write:BlobWriter stack rows:Rows compaction:Mover
            log:DiskLog io:DiskIo attachment:Attachment:VirtualDisk compactor:Compactor
            session:Session proxy:Proxy volumes .",
    },
    Stack {
        folder: "core/node/src/",
        path: &[],
        modules:
            "config error control inspector forwarding reserve state_format marker stores pools
            bootstrap recovery tenants holding shares:Shares gateways pair roles:Running
            objects:Objects mirroring:MirrorDriver compaction drives:Drives drive_watch
            conditions:Conditions watch metrics admin refresh removal rollback service start upgrade
            node:Node .",
    },
    Stack {
        folder: "core/node/src/admin/",
        path: &["admin"],
        modules: "cluster:ClusterClient lookup:Lookup secrets:Secrets pki:Pki access:Access
            peers:Peers holders:Holders guards:BucketGuards survey:Surveyor nodes:Nodes tasks:Tasks
            disks:Disks snapshots:Snapshots kms:Kms backups:Backups buckets:Buckets tenancy:Tenancy
            damage:Damage health:Health mirrors:Mirrors trash:Trash service:AdminService .",
    },
    Stack {
        folder: "sim/src/",
        path: &[],
        modules: "words sent world fault_words message_words failure plan view:ReadOnlyCluster
            oracles cluster:Cluster faults workloads operators run tape coverage compare spans story
            timeline shrink scenario_file measures from_test target .",
    },
];

/// A source file without its comments, strings and tests.
struct Source<'a> {
    file: &'a str,
    /// Its path within its crate.
    path: Vec<&'a str>,
    /// Its top-level module within the stack.
    module: &'a str,
    code: String,
}

impl Source<'_> {
    fn finding(&self, at: usize, text: String) -> Finding {
        Finding::new(self.file, self.code[..at].matches('\n').count() + 1, text)
    }

    /// Each block that begins in the first column, with its offset and its first line.
    fn blocks(&self) -> impl Iterator<Item = (usize, &str, &str)> {
        let starts = self.code.match_indices('\n').map(|(at, _)| at + 1);
        starts.filter_map(|at| {
            let rest = &self.code[at..];
            let head = rest.lines().next()?;
            head.starts_with(char::is_alphabetic).then_some(())?;
            let end = match head.ends_with([';', '}']) {
                true => head.len(),
                false => rest.find("\n}")?,
            };
            Some((at, head, &rest[..end]))
        })
    }
}

pub(super) fn ordered(tree: &Tree) -> Vec<Finding> {
    STACKS.iter().flat_map(|stack| stack.check(tree)).collect()
}

impl Stack {
    fn check(&self, tree: &Tree) -> Vec<Finding> {
        let sources = self.sources(tree);
        let entries = self.modules.split_whitespace();
        let order = Vec::from_iter(entries.clone().filter_map(|it| it.split(':').next()));
        let types = entries.flat_map(|entry| entry.split(':').skip(1));
        let mut findings = Vec::new();
        for module in &order {
            if !sources.iter().any(|source| source.module == *module) {
                let text = format!("{} has no module {module}", self.folder);
                findings.push(Finding::new(THIS_FILE, 1, text));
            }
        }
        for source in &sources {
            findings.extend(self.upward_paths(source, &order));
        }
        findings.extend(foreign_impls(&sources));
        findings.extend(types.flat_map(|name| open_type(&sources, name)));
        findings
    }

    fn sources<'a>(&self, tree: &'a Tree) -> Vec<Source<'a>> {
        let source = |(file, text): (&'a str, &str)| {
            let inside = file.strip_prefix(self.folder)?.strip_suffix(".rs")?;
            let mut parts = Vec::from_iter(inside.split('/'));
            parts.retain(|part| !["mod", "lib"].contains(part));
            let is_test = parts.iter().any(|part| part.ends_with("tests"));
            let code = code_only(text.split("#[cfg(test)]\nmod tests {").next()?);
            (!is_test).then(|| Source {
                file,
                module: parts.first().copied().unwrap_or("."),
                path: [self.path, &parts].concat(),
                code,
            })
        };
        tree.texts(".rs").filter_map(source).collect()
    }

    fn upward_paths(&self, source: &Source<'_>, order: &[&str]) -> Vec<Finding> {
        let Some(own) = order.iter().position(|it| *it == source.module) else {
            let text = format!(
                "{} has no place among the layers in {THIS_FILE}",
                source.module
            );
            return vec![source.finding(0, text)];
        };
        let mut findings = Vec::new();
        for (at, path) in paths(source).into_iter().filter(|_| source.module != ".") {
            let Some(name) = path.strip_prefix(self.path).and_then(<[_]>::first) else {
                continue;
            };
            let text = match order.iter().position(|it| it == name) {
                Some(place) if place <= own => continue,
                Some(_) => format!("{} uses {name}, which stands above it", source.module),
                None => format!("{name} is no layer: name the module that declares it"),
            };
            findings.push(source.finding(at, text));
        }
        findings
    }
}

/// Every path that begins with `crate` or `super`, from the top of the crate, with its offset.
fn paths<'a>(source: &'a Source<'_>) -> Vec<(usize, Vec<&'a str>)> {
    let (code, mut found) = (&source.code, Vec::new());
    let starts = code
        .match_indices("crate::")
        .chain(code.match_indices("super::"));
    for (at, _) in starts {
        if !code[..at].ends_with(|it: char| it == ':' || it == '_' || it.is_alphanumeric()) {
            let mut expanded = Vec::new();
            expand(&code[at..], source.path.clone(), &mut expanded);
            found.extend(expanded.into_iter().map(|path| (at, path)));
        }
    }
    found
}

/// Adds the paths of the use tree at the start of `text` to `found`, and returns the rest of `text`.
fn expand<'a>(text: &'a str, mut path: Vec<&'a str>, found: &mut Vec<Vec<&'a str>>) -> &'a str {
    let text = text.trim_start();
    if let Some(mut rest) = text.strip_prefix('{') {
        while !rest.trim_start().starts_with('}') && !rest.is_empty() {
            rest = expand(rest, path.clone(), found);
            // Past an `as` and its name.
            rest = rest.trim_start_matches(|it| it != ',' && it != '}');
            rest = rest.trim_start_matches(',');
        }
        return rest.trim_start().get(1..).unwrap_or_default();
    }
    let rest = text.trim_start_matches(|it: char| it == '_' || it == '*' || it.is_alphanumeric());
    match &text[..text.len() - rest.len()] {
        "crate" => path.clear(),
        "super" => drop(path.pop()),
        name => path.push(name),
    }
    match rest.strip_prefix("::") {
        Some(rest) => expand(rest, path, found),
        None => {
            found.push(path);
            rest
        }
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|it: char| it != '_' && !it.is_alphanumeric());
    words.filter(|word| !word.is_empty())
}

/// The type that a block declares, by its first line.
fn declared(head: &str) -> Option<&str> {
    let mut words = words(head).skip_while(|it| !["struct", "enum"].contains(it));
    words.nth(1)
}

/// The type of an inherent `impl` block, by its first line.
fn extended(head: &str) -> Option<&str> {
    let rest = head
        .strip_prefix("impl")
        .filter(|it| !it.contains(" for "))?;
    let rest = match rest.starts_with('<') {
        true => rest.split_once("> ")?.1,
        false => rest,
    };
    words(rest.split('<').next()?).last()
}

fn foreign_impls(sources: &[Source<'_>]) -> Vec<Finding> {
    let mut types = BTreeMap::<&str, Vec<&str>>::new();
    for source in sources {
        let names = source.blocks().filter_map(|(_, head, _)| declared(head));
        types.entry(source.module).or_default().extend(names);
    }
    let mut findings = Vec::new();
    for source in sources {
        for (at, head, _) in source.blocks() {
            // A type that a macro declares is in no list.
            let is_foreign = |name: &&str| {
                !types[source.module].contains(name) && types.values().any(|all| all.contains(name))
            };
            if let Some(name) = extended(head).filter(is_foreign) {
                let text = format!("adds methods to {name}, which another module declares");
                findings.push(source.finding(at, text));
            }
        }
    }
    findings
}

/// Where the layer's type `name` shows a field, or has too many methods.
fn open_type(sources: &[Source<'_>], name: &str) -> Vec<Finding> {
    let (mut declaration, mut methods) = (None, 0);
    for source in sources {
        for (at, head, block) in source.blocks() {
            if declared(head) == Some(name) {
                declaration = Some((source, at, block));
            } else if extended(head) == Some(name) {
                let members = block.lines().filter(|line| !line.starts_with("     "));
                methods += members
                    .filter(|line| words(line).any(|it| it == "fn"))
                    .count();
            }
        }
    }
    let Some((source, at, block)) = declaration else {
        return vec![Finding::new(
            THIS_FILE,
            1,
            format!("no layer declares {name}"),
        )];
    };
    let fields = block.split_once(name).map_or("", |(_, fields)| fields);
    // In the file of the module itself, `pub(super)` reaches the other layers.
    let is_nested = source.path.last() != Some(&source.module);
    let fields = if is_nested {
        fields.replace("pub(super)", "")
    } else {
        fields.to_owned()
    };
    let mut texts = Vec::new();
    if words(&fields).any(|word| word == "pub") {
        texts.push(format!("{name} has a field that other layers see"));
    }
    if methods > METHODS_MAX {
        texts.push(format!(
            "{name} has {methods} methods, and may have {METHODS_MAX}"
        ));
    }
    Vec::from_iter(texts.into_iter().map(|text| source.finding(at, text)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::found;

    const STACK: Stack = Stack {
        folder: "src/top/",
        path: &["top"],
        modules: "low:Low high .",
    };
    const LOW: &str = "//! Low.\npub(crate) struct Low {\n    field: u8,\n}\n";

    /// The findings with this text at the end of the lower and of the higher module.
    fn findings(low: &str, high: &str) -> Vec<String> {
        let (low, high) = (format!("{LOW}{low}"), format!("//! High.\n{high}"));
        let files = [
            ("src/top/mod.rs", "//! Top.\nuse crate::top::high::High;\n"),
            ("src/top/low/mod.rs", &low),
            ("src/top/low/tests.rs", "use crate::top::high;\n"),
            ("src/top/high.rs", &high),
        ];
        found(|tree| STACK.check(tree), &files)
    }

    #[test]
    fn paths_may_lead_down_or_out_and_tests_may_go_anywhere() {
        let low = "use crate::other::high;\n// crate::top::high\n\
                   #[cfg(test)]\nmod tests {\n    use crate::top::high;\n}\n";
        assert_eq!(findings(low, "use super::low::{Low, a as b};\n"), [""; 0]);
    }

    #[test]
    fn a_path_that_leads_up_is_refused_however_it_is_written() {
        for line in [
            "use crate::top::high::High;",
            "use super::{low::{a, b as c}, high};",
            "use crate::{other, top::{high::High}};",
            "const A: u8 = super::super::top::high::B;",
        ] {
            let refusal = "src/top/low/mod.rs:5: low uses high, which stands above it";
            assert_eq!(findings(line, ""), [refusal], "{line}");
        }
        let refusal = "src/top/high.rs:2: Low is no layer: name the module that declares it";
        assert_eq!(findings("", "use super::Low;"), [refusal]);
    }

    #[test]
    fn only_its_own_module_adds_methods_to_a_type() {
        let refusal = "src/top/high.rs:2: adds methods to Low, which another module declares";
        for block in ["impl Low {\n}", "impl<'a> super::low::Low<'a> {}"] {
            assert_eq!(findings("", block), [refusal], "{block}");
        }
        assert_eq!(findings("impl Low {}", "impl Drop for Low {}"), [""; 0]);
    }

    #[test]
    fn a_layer_hides_its_fields_and_has_few_methods() {
        let methods = |count| format!("impl Low {{\n{}}}\n", "    fn a() {}\n".repeat(count));
        assert_eq!(findings(&methods(80), ""), [""; 0]);
        let refusal = "src/top/low/mod.rs:2: Low has 81 methods, and may have 80";
        assert_eq!(findings(&(methods(40) + &methods(41)), ""), [refusal]);
        let refusal = "src/top/low/mod.rs:5: Low has a field that other layers see";
        assert_eq!(findings("struct Low(pub(super) u8);", ""), [refusal]);
    }

    #[test]
    fn the_list_has_exactly_the_modules_that_exist() {
        let files = [
            ("src/top/low.rs", LOW),
            ("src/top/new.rs", ""),
            ("src/top/mod.rs", ""),
        ];
        assert_eq!(
            found(|tree| STACK.check(tree), &files),
            [
                "src/top/new.rs:1: new has no place among the layers in xtask/src/tidy/layers.rs",
                "xtask/src/tidy/layers.rs:1: src/top/ has no module high",
            ]
        );
    }
}
