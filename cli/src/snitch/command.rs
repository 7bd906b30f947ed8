//! The snitch command: a program that prints `DATA-CENTRE RACK`.
//!
//! Invariants: no shell interprets it; it cannot hold the node's start beyond its time-out, or fill
//! memory with its output.

use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use hedgerow_env::text::decode_lossy;
use hedgerow_protocol::Location;

use super::text::{fields, quoted};
use super::{Subject, location};

/// Enough to ask an inventory service over the network.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Far more than one line of two names, or an error message.
const OUTPUT_BYTES_MAX: u64 = 4096;
/// Pause between two checks of whether the command has ended.
const POLL_PERIOD: Duration = Duration::from_millis(10);

/// Runs the program `words[0]` in `directory`. An error names the program.
pub(crate) fn locate(
    words: &[String],
    directory: &Path,
    subject: Subject<'_>,
) -> Result<Location, String> {
    locate_within(words, directory, subject, TIMEOUT)
}

fn locate_within(
    words: &[String],
    directory: &Path,
    subject: Subject<'_>,
    timeout: Duration,
) -> Result<Location, String> {
    let Some((program, arguments)) = words.split_first() else {
        return Err("name a program and its arguments, such as [\"/usr/local/bin/where\"]".into());
    };
    let mut command = match program.contains('/') {
        true => Command::new(directory.join(program)),
        false => Command::new(program),
    };
    command
        .args(arguments)
        .current_dir(directory)
        .env("HEDGEROW_NODE_NAME", subject.name)
        .env("HEDGEROW_NODE_HOST", subject.host())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let program = quoted(program);
    let mut child = command.spawn().map_err(|error| {
        let hint = match words[0].contains(' ') {
            true => "; there is no shell, so give each argument as its own element of the list",
            false => "",
        };
        format!("{program} cannot be run: {error}{hint}")
    })?;
    let output = output_of(&mut child, timeout);
    // Both fail only if it has ended already.
    child.kill().and_then(|()| child.wait()).ok();
    let located = output.and_then(|bytes| parse(&decode_lossy(&bytes)));
    located.map_err(|problem| format!("{program} {problem}"))
}

/// The standard output of a child that succeeds in time.
#[expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "runs before there is a node"
)]
fn output_of(child: &mut Child, timeout: Duration) -> Result<Vec<u8>, String> {
    let collect = |mut pipe: Box<dyn Read + Send>, drains: bool| {
        std::thread::spawn(move || {
            let mut bytes = Vec::new();
            // After a failed read, what was read before it is judged.
            let mut limited = pipe.by_ref().take(OUTPUT_BYTES_MAX + 1);
            limited.read_to_end(&mut bytes).ok();
            if drains {
                std::io::copy(&mut pipe, &mut std::io::sink()).ok();
            }
            bytes
        })
    };
    let stdout = collect(Box::new(child.stdout.take().expect("piped")), false);
    let stderr = collect(Box::new(child.stderr.take().expect("piped")), true);
    let began = std::time::Instant::now();
    let wait_until = |is_done: &mut dyn FnMut() -> bool| {
        while !is_done() {
            if began.elapsed() >= timeout {
                return Err(format!("did not finish within {timeout:?}"));
            }
            std::thread::sleep(POLL_PERIOD);
        }
        Ok(())
    };
    wait_until(&mut || stdout.is_finished())?;
    let output = stdout.join().expect("reading does not panic");
    if output.len() as u64 > OUTPUT_BYTES_MAX {
        return Err(format!("printed more than {OUTPUT_BYTES_MAX} bytes"));
    }
    wait_until(&mut || !matches!(child.try_wait(), Ok(None)))?;
    let status = child.wait().map_err(|error| format!("was lost: {error}"))?;
    if status.success() {
        return Ok(output);
    }
    let said = wait_until(&mut || stderr.is_finished()).ok();
    let said = decode_lossy(&said.and_then(|()| stderr.join().ok()).unwrap_or_default());
    Err(match said.trim().lines().next_back() {
        Some(last) => format!("failed ({status}): {}", quoted(last)),
        None => format!("failed ({status})"),
    })
}

fn parse(output: &str) -> Result<Location, String> {
    let wrong = |problem: String| format!("printed {}: {problem}", quoted(output.trim()));
    let lines: Result<Vec<_>, _> = output.lines().map(|line| fields(line, 2)).collect();
    let mut lines = lines.map_err(wrong)?;
    lines.retain(|fields| !fields.is_empty());
    match lines.as_slice() {
        [] => Err("printed no location for this node".into()),
        [line] if line.len() == 2 => location(&line[0], &line[1]).map_err(wrong),
        _ => Err(wrong(
            "expected one line: the data centre and the rack".into(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(words: &[&str], timeout: Duration) -> Result<String, String> {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        let subject = Subject {
            name: "n1",
            address: "[fd00::1]:7100",
        };
        let found = locate_within(&words, Path::new("/"), subject, timeout)?;
        Ok(format!("{}/{}", found.data_centre, found.rack))
    }

    const PATIENT: Duration = Duration::from_secs(600);

    #[test]
    fn the_program_learns_who_asks_and_no_shell_reads_its_arguments() {
        let script = "printf '%s %s\\r\\n' $HEDGEROW_NODE_NAME $HEDGEROW_NODE_HOST";
        assert_eq!(run(&["sh", "-c", script], PATIENT).unwrap(), "n1/fd00::1");
        assert_eq!(run(&["echo", "$HOME", "*"], PATIENT).unwrap(), "$HOME/*");
    }

    #[test]
    fn each_failure_names_its_cause() {
        let fails = "echo a b; echo unknown host >&2; exit 3";
        for (words, expected) in [
            (&[][..], "name a program"),
            (&["echo a b"], "there is no shell"),
            (&["sh", "-c", fails], "(exit status: 3): \"unknown host\""),
            (&["true"], "printed no location"),
            (&["echo", "ams"], "printed \"ams\": expected one line"),
            (&["printf", "a b\\nc d"], "expected one line"),
            (&["yes"], "more than 4096 bytes"),
        ] {
            let error = run(words, PATIENT).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
        let error = run(&["sleep", "600"], Duration::from_millis(50)).unwrap_err();
        assert_eq!(error, "\"sleep\" did not finish within 50ms");
    }
}
