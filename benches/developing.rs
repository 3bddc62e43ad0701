//! The speed of the development tools: `quokka test`, `quokka dev` and `quokka replay`.
//!
//! `cargo bench --bench developing`

mod server;

use anyhow::{Context, ensure};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

const RUNS: usize = 9;
const COMMANDS: usize = 50_000;

fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    for (template, module) in
        [("bank", "account.js"), ("stock", "item.ts"), ("tickets", "order.js")]
    {
        run(directory.path(), &["new", template, "--template", template])?;
        let directory = directory.path().join(template);
        let times = saves(&directory, &directory.join("entities").join(module))?;
        println!("{template}: from save to activation, ms: {}", summary(times));
    }
    let bank = directory.path().join("bank");
    let test = format!(
        "import {{ entity, test }} from 'quokka:test';
        test('many', () => {{
          const alice = entity('account', 'alice');
          for (let count = 0; count < {COMMANDS}; count += 1) alice.deposit({{ amount: 1n }});
          alice.is({{ balance: {COMMANDS}n }});
        }});"
    );
    let seed = |bundle| {
        let command = |number| {
            let fields = r#""entity_type":"account","command":"deposit","request":{"amount":1}"#;
            format!(r#"{{{fields},"entity_id":"a{number}","command_id":"c{bundle}"}}"#)
        };
        format!("{{\"commands\":[{}]}}\n", (0..1000).map(command).collect::<Vec<_>>().join(","))
    };
    std::fs::write(bank.join("seed.jsonl"), (0..COMMANDS / 1000).map(seed).collect::<String>())?;
    saves(&bank, &bank.join("entities/account.js"))?;
    std::fs::write(bank.join("entities/tests/many.js"), test)?;
    for arguments in [&["test", "many", "--timeout", "100s"][..], &["replay"]] {
        let rates = (0..RUNS).map(|_| Ok(COMMANDS as f64 / run(&bank, arguments)?));
        let rates = rates.collect::<anyhow::Result<_>>()?;
        println!("quokka {}, commands/s: {}", arguments[0], summary(rates));
    }
    Ok(())
}

fn quokka(directory: &Path, arguments: &[&str]) -> Command {
    let mut command = server::quokka();
    command.args(arguments).current_dir(directory);
    command
}

/// Runs a subcommand and returns its duration in seconds, including process startup.
fn run(directory: &Path, arguments: &[&str]) -> anyhow::Result<f64> {
    let began = Instant::now();
    let output = quokka(directory, arguments).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(began.elapsed().as_secs_f64())
}

/// Returns the milliseconds from each write of a module until `quokka dev` reports it as active.
fn saves(directory: &Path, module: &Path) -> anyhow::Result<Vec<f64>> {
    let mut dev =
        quokka(directory, &["dev", "--listen", "127.0.0.1:0"]).stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(dev.stdout.take().context("no output")?).lines();
    let mut until = |text: &str| {
        let found = lines.by_ref().map_while(Result::ok).find(|line| line.contains(text));
        found.context("quokka dev exited")
    };
    let mut save = |number| {
        if number == 0 {
            until("data in")?;
        }
        // Vary the delay, because a save can happen at any point between two polls of the files.
        std::thread::sleep(std::time::Duration::from_millis(500 + 7 * number as u64));
        let text = std::fs::read_to_string(module)? + "\n// saved\n";
        let began = Instant::now();
        std::fs::write(module, text)?;
        until(", activated (")?;
        Ok(began.elapsed().as_secs_f64() * 1000.0)
    };
    let times = (0..RUNS).map(&mut save).collect();
    dev.kill()?;
    dev.wait()?;
    times
}

fn summary(mut samples: Vec<f64>) -> String {
    samples.sort_by(f64::total_cmp);
    let (least, median, most) = (samples[0], samples[RUNS / 2], samples[RUNS - 1]);
    format!("median {median:.0}, from {least:.0} to {most:.0}")
}
