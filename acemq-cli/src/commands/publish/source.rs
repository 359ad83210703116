//! Where the messages come from.

use std::{
    fs::File,
    io::{self, BufRead, BufReader},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use serde::de::IgnoredAny;
use tokio::sync::mpsc::Sender;

use super::{Draft, Publish, TraceArguments, draft::Fields};
use crate::{
    failure::{Failure, Result},
    input,
};

/// What is read, and as what.
pub(super) struct Source {
    input: Input,
    content_type: Option<String>,
    arguments: TraceArguments,
}

enum Input {
    Body(Bytes),
    /// A body each.
    Files(Vec<PathBuf>),
    /// A body in each line of each.
    Lines(Vec<PathBuf>),
    /// A message in each line of each.
    Envelopes(Vec<PathBuf>),
}

impl Source {
    pub(super) fn new(publish: &Publish) -> Result<Self> {
        let input = match &publish.body {
            Some(body) => Input::Body(body.clone().into()),
            None => {
                let files = input::files_or_standard_input(publish.file.clone())?;
                input::check(&files)?;
                match (publish.lines, publish.envelopes) {
                    (true, _) => Input::Lines(files),
                    (_, true) => Input::Envelopes(files),
                    _ if files.len() > 1 && publish.envelope.id.is_some() => {
                        let text = "--id cannot be used with several files";
                        return Err(
                            Failure::usage(text).help("omit --id, or publish one file at a time")
                        );
                    }
                    _ => Input::Files(files),
                }
            }
        };
        let content_type = publish.envelope.content_type.clone();
        Ok(Self { input, content_type, arguments: publish.trace.clone() })
    }

    /// Reads all of it, for as long as somebody wants it. Blocks.
    pub(super) fn read(self, sender: &Sender<Result<Draft>>) {
        let mut send = |draft: Result<Draft>| {
            let is_good = draft.is_ok();
            sender.blocking_send(draft).is_ok() && is_good
        };
        match &self.input {
            Input::Body(body) => _ = send(Ok(self.body(None, body.clone(), None))),
            Input::Files(files) => {
                for file in files {
                    let place = (files.len() > 1).then(|| file.display().to_string());
                    let draft = input::read(file).map(|body| self.body(Some(file), body, place));
                    if !send(draft) {
                        return;
                    }
                }
            }
            Input::Lines(files) => {
                self.each_line(files, |line, place| self.line(line, place), &mut send)
            }
            Input::Envelopes(files) => self.each_line(
                files,
                |line, place| Draft::from_json(text(&line, &place)?, place, &self.arguments),
                &mut send,
            ),
        }
    }

    fn body(&self, file: Option<&Path>, body: Bytes, place: Option<String>) -> Draft {
        let guessed = || input::content_type_of(file, &body).to_owned();
        let content_type = self.content_type.clone().unwrap_or_else(guessed);
        let fields = Fields::from(&self.arguments);
        Draft { place, target: None, content_type, body, fields }
    }

    fn line(&self, line: Vec<u8>, place: String) -> Result<Draft> {
        if self.content_type.is_none() {
            serde_json::from_slice::<IgnoredAny>(&line).map_err(|error| {
                Failure::usage(format!("{place} is not JSON: {error}"))
                    .help("set the format, for example --content-type text/plain")
            })?;
        }
        let content_type = self.content_type.clone().unwrap_or_else(|| input::JSON.to_owned());
        let fields = Fields::from(&self.arguments);
        Ok(Draft { place: Some(place), target: None, content_type, body: line.into(), fields })
    }

    /// Reads the lines that are not blank, until one fails or nobody wants more.
    fn each_line(
        &self,
        files: &[PathBuf],
        draft: impl Fn(Vec<u8>, String) -> Result<Draft>,
        send: &mut impl FnMut(Result<Draft>) -> bool,
    ) {
        for file in files {
            let mut reader = match open(file) {
                Ok(reader) => reader,
                Err(failure) => {
                    send(Err(failure));
                    return;
                }
            };
            let name = if files.len() > 1 { format!("{} ", file.display()) } else { String::new() };
            for number in 1_u64.. {
                let mut line = Vec::new();
                let drafted = match reader.read_until(b'\n', &mut line) {
                    Ok(0) => break,
                    Ok(_) => {
                        if line.trim_ascii().is_empty() {
                            continue;
                        }
                        for end in [b'\n', b'\r'] {
                            _ = line.pop_if(|last| *last == end);
                        }
                        draft(line, format!("{name}line {number}"))
                    }
                    Err(error) => Err(input::unreadable(file, &error)),
                };
                if !send(drafted) {
                    return;
                }
            }
        }
    }
}

fn open(file: &Path) -> Result<Box<dyn BufRead>> {
    if input::is_standard_input(file) {
        return Ok(Box::new(BufReader::new(io::stdin())));
    }
    match File::open(file) {
        Ok(file) => Ok(Box::new(BufReader::new(file))),
        Err(error) => Err(input::unreadable(file, &error)),
    }
}

fn text<'a>(line: &'a [u8], place: &str) -> Result<&'a str> {
    std::str::from_utf8(line)
        .map_err(|error| Failure::usage(format!("{place} is not valid UTF-8: {error}")))
}
