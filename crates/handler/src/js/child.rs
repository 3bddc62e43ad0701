//! The handler process: what runs when the server's own program is started again with
//! [`SUBCOMMAND`].
//!
//! Two threads. One reads messages and runs JavaScript; the other, [`watch`], looks at the first
//! one from outside: it asks the engine to stop a command that has used up its CPU time, ends the
//! whole process where the engine does not stop (a native loop), reports outcomes every second, and
//! ends the process when the server is gone. Between batches both sleep.
//!
//! The process keeps nothing that could be lost. Whenever it ends, the server knows which outcomes
//! it had reported, and has the other commands run by another process.

use super::engine::Engine;
use super::process::protocol::Message;
use super::process::sandbox;
use super::process::watch::{Shared, end_process, watch};
use rustix::process::{Pid, getppid};
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsFd;
use std::process::ExitCode;
use std::sync::Arc;

/// The stack of the JavaScript thread: what JavaScript may use, and as much again for native code
/// under it.
const THREAD_STACK: usize = 4 << 20;

/// Runs the handler process; returns only on errors. Call it before anything else where the first
/// argument is [`SUBCOMMAND`].
pub fn child_main() -> ExitCode {
    close_inherited();
    match start() {
        Ok(never) => match never {},
        Err(error) => {
            eprintln!("the handler process cannot start: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Closes all files but the three pipes: whoever has started the server may have left some open,
/// which a handler could read.
#[allow(unsafe_code, reason = "there is no safe way to close a file that nobody here has opened")]
fn close_inherited() {
    // SAFETY: the process has just begun, so nothing in it refers to these files. An old kernel
    // refuses, and changes nothing.
    let _ = unsafe { libc::syscall(libc::SYS_close_range, 3, libc::c_uint::MAX, 0) };
}

fn start() -> Result<std::convert::Infallible, String> {
    let text = |error: std::io::Error| error.to_string();
    let pipe = File::from(std::io::stdout().as_fd().try_clone_to_owned().map_err(text)?);
    let shared = Arc::new(Shared::new(pipe));
    let for_script = shared.clone();
    let script = move || {
        let served = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| serve(&for_script)));
        if let Ok(Err(error)) = &served {
            // Not `eprintln`, which panics where the server has closed the other end.
            let _ = writeln!(std::io::stderr(), "{error}");
        }
        // The server closed the pipe, or something is broken beyond repair here.
        end_process()
    };
    let first =
        std::thread::Builder::new().name("handlers".into()).stack_size(THREAD_STACK).spawn(script);
    first.map_err(text)?;
    watch(&shared)
}

/// Answers messages until the server closes the pipe.
fn serve(shared: &Arc<Shared>) -> Result<(), String> {
    let mut input = std::io::stdin().lock();
    let mut buffer = Vec::new();
    let Some(Message::Load(load)) = read(&mut input, &mut buffer)? else {
        return Err("the first message loads nothing".into());
    };
    if getppid().map(Pid::as_raw_nonzero).map(|pid| pid.get().unsigned_abs()) != Some(load.parent) {
        return Ok(());
    }
    sandbox::limit_memory(load.memory_limit);
    match sandbox::enter() {
        Ok(()) => {}
        Err(error) if load.needs_filter => {
            return Err(format!(
                "this system does not confine handlers ({error}); to run them all the same, set handlers.sandbox to \"optional\""
            ));
        }
        Err(error) => eprintln!("handlers run without a system call filter: {error}"),
    }
    let mut engine = Engine::load(load, shared)?;
    while let Some(message) = read(&mut input, &mut buffer)? {
        let Message::Run { module, flush, keep, work } = message else {
            return Err("modules are loaded only once".into());
        };
        engine.run(module, flush, keep, work.into_owned())?;
    }
    Ok(())
}

/// Reads a message; none where the server has closed the pipe.
fn read(input: &mut impl Read, buffer: &mut Vec<u8>) -> Result<Option<Message<'static>>, String> {
    let mut length = [0; 4];
    if let Err(error) = input.read_exact(&mut length) {
        return if error.kind() == std::io::ErrorKind::UnexpectedEof {
            Ok(None)
        } else {
            Err(error.to_string())
        };
    }
    buffer.resize(u32::from_le_bytes(length) as usize, 0);
    input.read_exact(buffer).map_err(|error| error.to_string())?;
    let message = postcard::from_bytes(buffer).map_err(|error| error.to_string())?;
    buffer.clear();
    buffer.shrink_to(1 << 20);
    Ok(Some(message))
}
