//! A project directory, and the quokka binary run in it.

use std::io::{BufRead, BufReader, PipeWriter};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

pub struct Project(tempfile::TempDir);

impl Project {
    pub fn with(files: &[(&str, &str)]) -> Project {
        let project = Project(tempfile::tempdir().unwrap());
        files.iter().for_each(|(file, text)| project.write(file, text));
        project
    }

    pub fn from_template(name: &str) -> Project {
        let project = Project::with(&[]);
        project.run(&["new", ".", "--template", name], 0);
        project
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.path().join(file)).unwrap()
    }

    /// Writes a file atomically.
    pub fn write(&self, file: &str, text: &str) {
        let (path, draft) = (self.path().join(file), self.path().join(".draft"));
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&draft, text).unwrap();
        std::fs::rename(draft, path).unwrap();
    }

    #[track_caller]
    pub fn replace(&self, file: &str, old: &str, new: &str) {
        let text = self.read(file);
        has(&text, &[old]);
        self.write(file, &text.replacen(old, new, 1));
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quokka"));
        // The binary is not optimised, so raise the limit as other tests do.
        command.env("QUOKKA_HANDLERS__TIME_LIMIT", "2s");
        command.args(arguments).current_dir(self.path()).stdin(Stdio::null());
        command
    }

    /// Runs the binary, asserts its exit code, and returns all its output.
    #[track_caller]
    pub fn run(&self, arguments: &[&str], code: i32) -> String {
        let output = self.command(arguments).output().unwrap();
        let printed = crate::support::quokka::printed(&output);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}:\n{printed}");
        printed
    }

    pub fn start(&self, arguments: &[&str]) -> Running {
        self.start_piped(arguments, |_| Stdio::inherit())
    }

    /// Includes the log in the output, as a terminal does.
    pub fn start_with_log(&self, arguments: &[&str]) -> Running {
        self.start_piped(arguments, |pipe| pipe.try_clone().unwrap().into())
    }

    fn start_piped(&self, arguments: &[&str], log: fn(&PipeWriter) -> Stdio) -> Running {
        let (printed, pipe) = std::io::pipe().unwrap();
        let child = self.command(arguments).stderr(log(&pipe)).stdout(pipe).spawn().unwrap();
        let (printed, (send_line, lines)) = (BufReader::new(printed), channel());
        std::thread::spawn(move || {
            printed.lines().map_while(Result::ok).try_for_each(|line| send_line.send(line))
        });
        Running { child, lines }
    }
}

/// A running process, which is killed on drop.
pub struct Running {
    child: Child,
    lines: Receiver<String>,
}

impl Running {
    /// Returns further output, up to and including a line that contains `text`.
    #[track_caller]
    pub fn until(&self, text: &str) -> String {
        let mut printed = String::new();
        while !printed.contains(text) {
            let line = self.lines.recv_timeout(Duration::from_secs(120));
            printed += &line.unwrap_or_else(|_| panic!("{text:?} was not printed:\n{printed}"));
            printed.push('\n');
        }
        printed
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[track_caller]
pub fn has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}
