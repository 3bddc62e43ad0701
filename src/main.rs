//! The `quokka` binary. Its subcommands are in `commands`.

fn main() -> std::process::ExitCode {
    quokka::Quokka::run_worker_if_asked();
    quokka::commands::main()
}
